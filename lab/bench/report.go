package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strconv"
	"strings"

	"github.com/outbox-relay/outbox-relay/lab/kit"
)

// report is the table of results. Each round adds a value to the lines of its scenario. The lines are printed at the end of the scenario.
type report struct {
	lines   []*line
	printed int // number of lines that have been printed
}

// line is a line of the table.
type line struct {
	workload, unit  string
	values, against []float64 // the measured value and the value to compare it with, for each round
	goal            goal
}

// goal is a limit for the ratio of the two values, or for the measured value if there is nothing to compare it with.
type goal struct {
	limit  float64
	atMost bool
}

var noGoal = goal{}

func atMost(limit float64) goal  { return goal{limit, true} }
func atLeast(limit float64) goal { return goal{limit, false} }

// add adds the value of a round, and the floor that was measured in the same round, or 0 if there is none.
func (r *report) add(workload, unit string, value, floor float64, g goal) {
	i := slices.IndexFunc(r.lines, func(l *line) bool { return l.workload == workload })
	if i < 0 {
		i = len(r.lines)
		r.lines = append(r.lines, &line{workload: workload, unit: unit, goal: g})
	}
	r.lines[i].values = append(r.lines[i].values, value)
	r.lines[i].against = append(r.lines[i].against, floor)
}

// begin prints the version, the number of CPUs and the settings, and the header of the table.
func (r *report) begin(ctx context.Context, b *bench) {
	version, err := exec.CommandContext(ctx, b.relay, "version").Output()
	if err != nil {
		version = []byte("unknown version: " + err.Error())
	}
	fmt.Printf("%s; %d CPUs; medians of %d rounds (lowest to highest)\n", strings.ReplaceAll(
		strings.TrimSpace(string(version)), "\n", ", "), runtime.NumCPU(), b.rounds)
	if len(b.relayFlags) > 0 {
		fmt.Printf("outbox-relay run %s\n", strings.Join(b.relayFlags, " "))
	}
	fmt.Print("\n| workload | measured | against | ratio | goal |\n|---|---|---|---|---|\n")
}

// print prints the lines that have not been printed yet.
func (r *report) print() {
	for _, l := range r.lines[r.printed:] {
		fmt.Println(l)
	}
	r.printed = len(r.lines)
	_ = os.Stdout.Sync() // so that the results of a long run can be read before it ends
}

func (l *line) String() string {
	measured, against, ratio := l.measure(), "", ""
	verdict := l.values
	if l.against[0] != 0 {
		ratios := make([]float64, len(l.values))
		for i := range ratios {
			ratios[i] = l.values[i] / l.against[i]
		}
		verdict = ratios
		against = number(median(l.against)) + " " + l.unit
		ratio = fmt.Sprintf("%.2f (%.2f to %.2f)", median(ratios), slices.Min(ratios), slices.Max(ratios))
	}
	return fmt.Sprintf("| %s | %s | %s | %s | %s |", l.workload, measured, against, ratio, l.goal.judge(median(verdict)))
}

func (l *line) measure() string {
	s := number(median(l.values)) + " " + l.unit
	if len(l.values) > 1 {
		s += fmt.Sprintf(" (%s to %s)", number(slices.Min(l.values)), number(slices.Max(l.values)))
	}
	return s
}

func (g goal) judge(v float64) string {
	if g == noGoal {
		return ""
	}
	relation, isMet := "≥", v >= g.limit
	if g.atMost {
		relation, isMet = "≤", v <= g.limit
	}
	if isMet {
		return fmt.Sprintf("%s %v ✓", relation, g.limit)
	}
	return fmt.Sprintf("%s %v ✗", relation, g.limit)
}

// number formats v with three significant digits, or without decimals if it is larger.
func number(v float64) string {
	switch {
	case v >= 100:
		return strconv.FormatFloat(v, 'f', 0, 64)
	case v >= 10:
		return strconv.FormatFloat(v, 'f', 1, 64)
	case v >= 1 || v == 0:
		return strconv.FormatFloat(v, 'f', 2, 64)
	default:
		return strconv.FormatFloat(v, 'f', 3, 64)
	}
}

// median returns the median, and does not change the order of the values.
func median(values []float64) float64 { return kit.Percentile(values, 50) }
