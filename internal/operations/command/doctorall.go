package command

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"github.com/outbox-relay/outbox-relay/internal/config"
	"github.com/outbox-relay/outbox-relay/internal/operations/doctor"
	"github.com/outbox-relay/outbox-relay/internal/setup"
)

const (
	// maxBrokerChecks is the number of brokers, vhosts or exchanges that are checked at a time.
	maxBrokerChecks = 16
	// maxExamples is the maximum number of different findings that are printed for a check, and of names that are printed for a finding.
	maxExamples = 3
)

// examineAll returns the findings of all outboxes. Notifications are tested once for each database, and each exchange is checked once.
func (c *DoctorCommand) examineAll(ctx context.Context) (findings []setup.Finding, err error) {
	entries := c.ChosenEntries
	outboxes, err := c.findOutboxes(ctx)
	if err != nil {
		return nil, err
	}
	options := map[string]doctor.Options{} // by the name of the entry
	notifications := map[config.Source]*doctor.NotificationTest{}
	for _, e := range entries {
		if options[e.Name], err = c.options(&e, e.Schema); err != nil {
			return nil, err
		}
		notifications[e.Database] = new(doctor.NotificationTest)
	}
	var brokerCheck sync.WaitGroup
	brokerCheck.Go(func() { findings = c.examineBrokers(ctx, entries, options) })
	results := forEach(ctx, outboxes, func(ctx context.Context, conn *pgx.Conn, t *outbox) ([]setup.Finding, error) {
		o := options[t.entry.Name]
		o.Schema = t.schema
		return doctor.ExamineOutbox(ctx, conn, o, notifications[t.entry.Database])
	})
	brokerCheck.Wait()
	for i, r := range outboxes {
		if r.err != nil {
			results[i] = []setup.Finding{{Check: "PostgreSQL", Level: setup.Failure, Text: r.err.Error()}}
		}
		findings = append(findings, nameFindings(results[i], r.name)...)
	}
	for _, e := range entries {
		if !slices.ContainsFunc(outboxes, func(r *outbox) bool { return r.entry.Name == e.Name }) {
			findings = append(findings, setup.Finding{Outbox: e.OutboxName(e.Schema), Check: "schema", Level: setup.Warning, Text: noOutboxText})
		}
	}
	return findings, err
}

// examineBrokers returns the findings about RabbitMQ for each entry.
func (c *DoctorCommand) examineBrokers(ctx context.Context, entries []config.Entry, options map[string]doctor.Options) []setup.Finding {
	type destination struct {
		broker   config.Source
		exchange string
	}
	sharing := map[destination][]int{} // indexes of entries
	for i, e := range entries {
		d := destination{e.AMQP, c.ConfigOf(&e).Exchange}
		sharing[d] = append(sharing[d], i)
	}
	findings := make([][]setup.Finding, len(entries))
	var checks errgroup.Group
	checks.SetLimit(maxBrokerChecks)
	for _, indexes := range sharing {
		checks.Go(func() error {
			found := doctor.ExamineBroker(ctx, options[entries[indexes[0]].Name])
			for _, i := range indexes {
				findings[i] = nameFindings(found, entries[i].OutboxName(entries[i].Schema))
			}
			return nil
		})
	}
	_ = checks.Wait() // errors are findings
	return slices.Concat(findings...)
}

// printCondensedFindings prints a few examples for each check with failures or warnings, and the number of other findings.
func printCondensedFindings(w io.Writer, findings []setup.Finding) error {
	var lines []setup.Finding
	passed := len(findings)
	for _, level := range []setup.Level{setup.Failure, setup.Warning} {
		ofLevel := slices.DeleteFunc(slices.Clone(findings), func(f setup.Finding) bool { return f.Level != level })
		passed -= len(ofLevel)
		for _, ofCheck := range groupFindings(ofLevel, func(f setup.Finding) string { return f.Check }) {
			groups := groupFindings(ofCheck, func(f setup.Finding) string { return f.Text })
			for _, equal := range groups[:min(len(groups), maxExamples)] {
				line := equal[0]
				line.Text = formatNames(equal) + ": " + line.Text
				lines = append(lines, line)
			}
			if len(groups) > maxExamples {
				lines = append(lines, setup.Finding{Check: ofCheck[0].Check, Level: level, Text: "also " + formatNames(slices.Concat(groups[maxExamples:]...))})
			}
		}
	}
	lines = append(lines, setup.Finding{
		Level: setup.OK, Check: fmt.Sprintf("%d checks", passed), Text: "to see all checks of an outbox: outbox-relay doctor --outbox NAME",
	})
	return printFindings(w, lines)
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
	if len(names) > maxExamples {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:maxExamples], ", "), len(names)-maxExamples)
	}
	return strings.Join(names, ", ")
}
