package command

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/outbox-relay/outbox-relay/internal/operations/doctor"
	"github.com/outbox-relay/outbox-relay/internal/setup"
)

// maxExamples is the maximum number of different findings that are printed for a check, and of names that are printed for a finding.
const maxExamples = 3

// printFindings prints each finding. A statement or a command gets a line of its own, so that it can be copied.
func printFindings(w io.Writer, findings []setup.Finding) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for _, f := range findings {
		fmt.Fprintf(t, "%s\t%s\t%s\n", f.Level, f.Check, replaceControls(f.Text))
		for _, line := range [][2]string{{"cause: ", f.Cause}, {"-> ", f.Remedy.Text}, {"SQL: ", f.Remedy.Statement}, {"$ ", f.Remedy.Command}} {
			if line[1] != "" {
				fmt.Fprintf(t, "\t\t%s%s\n", line[0], replaceControls(line[1]))
			}
		}
	}
	return t.Flush()
}

// condense returns a few examples for each check with failures or warnings, and the number of the other findings.
func condense(findings []setup.Finding) (lines []setup.Finding) {
	problems := slices.DeleteFunc(slices.Clone(findings), func(f setup.Finding) bool { return f.Level == setup.OK })
	doctor.SortWorstFirst(problems)
	for _, ofCheck := range groupFindings(problems, func(f setup.Finding) string { return string(f.Level) + f.Check }) {
		groups := groupFindings(ofCheck, func(f setup.Finding) string { return f.Text })
		for _, equal := range groups[:min(len(groups), maxExamples)] {
			line := equal[0]
			line.Text = formatNames(equal) + ": " + line.Text
			lines = append(lines, line)
		}
		if len(groups) > maxExamples {
			lines = append(lines, setup.Finding{
				Check: ofCheck[0].Check, Level: ofCheck[0].Level, Text: "also " + formatNames(slices.Concat(groups[maxExamples:]...)),
			})
		}
	}
	return append(lines, setup.Finding{
		Level: setup.OK, Check: fmt.Sprintf("%d checks", len(findings)-len(problems)), Text: "to see all checks of an outbox: outbox-relay doctor --outbox NAME",
	})
}

// groupFindings returns the groups of findings with the same key, in the order of their first members.
func groupFindings(findings []setup.Finding, key func(setup.Finding) string) (groups [][]setup.Finding) {
	indexes := map[string]int{}
	for _, f := range findings {
		i, ok := indexes[key(f)]
		if !ok {
			i, groups = len(groups), append(groups, nil)
			indexes[key(f)] = i
		}
		groups[i] = append(groups[i], f)
	}
	return groups
}

// formatNames returns the names of the findings' outboxes, such as "a, b, c and 197 more".
func formatNames(findings []setup.Finding) string {
	var names []string
	for _, group := range groupFindings(findings, func(f setup.Finding) string { return f.Outbox }) {
		names = append(names, group[0].Outbox)
	}
	return joinExamples(names)
}

// joinExamples joins the first names, and counts the others.
func joinExamples(names []string) string {
	if len(names) > maxExamples {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:maxExamples], ", "), len(names)-maxExamples)
	}
	return strings.Join(names, ", ")
}
