package main

import (
	"context"
	"fmt"
	"math"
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

// figure is a measured value.
type figure struct {
	name, unit string
	value      float64
	goal       goal
}

// goal has the limits for the ratio of the two values, or for the measured value if there is nothing to compare it with.
type goal struct {
	text            string
	lowest, highest float64
}

var noGoal = goal{}

func atMost(limit float64) goal  { return goal{fmt.Sprint("≤ ", limit), math.Inf(-1), limit} }
func atLeast(limit float64) goal { return goal{fmt.Sprint("≥ ", limit), limit, math.Inf(1)} }

// near is the goal for two values that should be equal.
func near(tolerance float64) goal {
	return goal{fmt.Sprint("1 ± ", tolerance), 1 - tolerance, 1 + tolerance}
}

// addFigures adds the figures of a round. against is nil, or has the figures to compare them with, in the same order.
func (r *report) addFigures(figures, against []figure) {
	for i, f := range figures {
		if against == nil {
			r.add(f.name, f.unit, f.value, 0, f.goal)
		} else {
			r.add(f.name, f.unit, f.value, against[i].value, f.goal)
		}
	}
}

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
		ratio = fmt.Sprintf("%.2f", median(ratios))
		if len(ratios) > 1 {
			ratio += fmt.Sprintf(" (%.2f to %.2f)", slices.Min(ratios), slices.Max(ratios))
		}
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
	if g.lowest <= v && v <= g.highest {
		return g.text + " ✓"
	}
	return g.text + " ✗"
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
