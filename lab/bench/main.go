// Command bench measures the performance of outbox-relay, and compares it with floors. A floor is the result of a client that does only one
// step of the relay's work, measured in the same run. The program starts a temporary PostgreSQL and RabbitMQ with the durability settings
// of production, runs the relay as a process, and prints a Markdown table with medians and ratios. Every event has a number, and the
// program ends with an error if one is lost. Only the scenario day does not wait for all events, and reports how many are missing.
//
// Servers, relay, writers and consumer share one machine. Therefore compare only ratios, not figures of different machines or runs. The
// program reads /proc, so it runs only on Linux.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/stack"
	"github.com/outbox-relay/outbox-relay/lab/build"
)

type scenario struct {
	name string
	run  func(ctx context.Context, b *bench) error // measures one round
}

// scenarios are the measurements, in the order in which they run.
var scenarios = []scenario{
	{"calm", calm},
	{"drain", drain},
	{"idle", idle},
	{"commits", commits},
	{"overload", overload},
	{"recovery", recovery},
	{"disk", disk},
	{"day", day},
	{"tenants", tenants},
	{"peers", peers},
	{"compare", compare},
	{"consumers", consumers},
	{"outage", outage},
}

// onlyByName are the scenarios that run only if -run has their name, because they need Node.js and Python.
var onlyByName = []string{"consumers", "outage"}

// scenarioParts has the names of the parts that -run can select, by scenario.
var scenarioParts = map[string][]string{
	"calm": calmParts(), "commits": commitsParts, "day": dayParts(), "tenants": tenantsParts, "compare": compareParts(),
	"recovery": recoveryParts(), "consumers": consumersParts,
}

const defaultDuration = 30 * time.Second

// selection is the value of a flag -run.
type selection struct{ scenarios, parts *regexp.Regexp }

func parseSelection(text string) (s selection, err error) {
	scenarioPattern, partPattern, _ := strings.Cut(text, "/")
	if s.scenarios, err = regexp.Compile(scenarioPattern); err == nil {
		s.parts, err = regexp.Compile(partPattern)
	}
	return s, err
}

// selectedParts returns a pattern for the selected parts of the scenario, or nil if nothing of it is selected.
func (s scenario) selectedParts(selections []selection) *regexp.Regexp {
	var patterns []string
	parts := scenarioParts[s.name]
	for _, selected := range selections {
		if slices.Contains(onlyByName, s.name) && !strings.Contains(selected.scenarios.String(), s.name) {
			continue
		}
		if selected.scenarios.MatchString(s.name) && (parts == nil || slices.ContainsFunc(parts, selected.parts.MatchString)) {
			patterns = append(patterns, "(?:"+selected.parts.String()+")")
		}
	}
	if patterns == nil {
		return nil
	}
	return regexp.MustCompile(strings.Join(patterns, "|"))
}

func main() { os.Exit(run()) }

func run() int {
	if len(os.Args) > 1 && os.Args[1] == "run" {
		fmt.Fprintln(os.Stderr, "bench:", runPeer(os.Args[2:]))
		return 1
	}
	var b bench
	var selections []selection
	addSelection := func(text string) error {
		s, err := parseSelection(text)
		selections = append(selections, s)
		return err
	}
	flag.Func("run", "regular `expression` that selects scenarios; a second one after a slash selects parts: day/snapshot; may be repeated", addSelection)
	flag.IntVar(&b.rounds, "rounds", 3, "rounds, of which the medians are printed")
	flag.BoolVar(&b.quick, "quick", false, "a tenth of the size: to see that it works, not for figures")
	flag.DurationVar(&b.duration, "duration", defaultDuration, "how long a system gets traffic, or a disturbance lasts; most other lengths follow it")
	flag.StringVar(&b.relay, "relay", "", "outbox-relay program to measure; default: built from the module beside this one")
	flag.StringVar(&b.against, "against", "", "another outbox-relay program, with which the scenarios calm, day, tenants and compare compare it")
	flag.Usage = func() {
		fmt.Fprintf(flag.CommandLine.Output(), "usage: bench [flags] [-- flags of outbox-relay run]\n\nscenarios: %s\n\n", names())
		flag.PrintDefaults()
	}
	flag.Parse()
	b.relayFlags = flag.Args()
	if b.duration < time.Second {
		fmt.Fprintln(os.Stderr, "bench: -duration must be at least 1s")
		return 2
	}
	if selections == nil && b.against != "" {
		_ = addSelection("calm|compare")
	} else if selections == nil {
		_ = addSelection("")
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := b.run(ctx, selections); err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		return 1
	}
	return 0
}

func names() string {
	var all []string
	for _, s := range scenarios {
		name := s.name
		if parts := scenarioParts[name]; parts != nil {
			name += "/(" + strings.Join(parts, "|") + ")"
		}
		all = append(all, name)
	}
	return strings.Join(all, ", ")
}

// bench is a run of the program, with its settings, servers and report.
type bench struct {
	rounds     int
	quick      bool
	duration   time.Duration
	parts      *regexp.Regexp // selects the parts of the current scenario
	relay      string
	against    string
	relayFlags []string

	stack  *stack.Stack
	dir    string
	report report
	round  int // begins with 0
	names  int // how many names nextName has returned
}

func (b *bench) run(ctx context.Context, selections []selection) (err error) {
	selected := slices.DeleteFunc(slices.Clone(scenarios), func(s scenario) bool { return s.selectedParts(selections) == nil })
	if len(selected) == 0 {
		return fmt.Errorf("-run matches no scenario; there are: %s", names())
	}
	if b.stack, err = stack.Start(ctx, stack.Options{Log: os.Stderr}); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, b.stack.Close()) }()
	if b.dir, err = os.MkdirTemp("", "outbox-bench-"); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(b.dir)) }()
	if b.relay == "" {
		b.relay = filepath.Join(b.dir, "outbox-relay")
		if err = build.Relay(ctx, b.relay); err != nil {
			return err
		}
	}
	b.report.begin(ctx, b)
	for _, s := range selected {
		began := time.Now()
		b.parts = s.selectedParts(selections)
		for b.round = 0; b.round < b.rounds && err == nil; b.round++ {
			err = s.run(ctx, b)
		}
		b.report.print()
		b.log("%s took %s", s.name, time.Since(began).Round(time.Second))
		if err != nil {
			return fmt.Errorf("%s: %w", s.name, err)
		}
	}
	return nil
}

// log prints progress to standard error.
func (b *bench) log(format string, args ...any) {
	fmt.Fprintf(os.Stderr, time.Now().Format("15:04:05 ")+format+"\n", args...)
}

// scaled returns n, or a tenth of it with -quick.
func (b *bench) scaled(n int) int {
	if b.quick {
		return max(n/10, 1)
	}
	return n
}

// scaledDuration returns d, or a tenth of it with -quick.
func (b *bench) scaledDuration(d time.Duration) time.Duration {
	if b.quick {
		return d / 10
	}
	return d
}

// length returns -duration, or a tenth of it with -quick.
func (b *bench) length() time.Duration { return b.scaledDuration(b.duration) }

// nextName returns a new name for a database or a file.
func (b *bench) nextName() string {
	b.names++
	return fmt.Sprint("bench_", b.names)
}
