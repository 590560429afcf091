// Command chaos injects random faults into relays and their servers, and then compares the committed events with the consumed ones.
//
//	chaos [-seed N] [-duration 10m] [-relays 4] [-outboxes 4] [-quiet-outboxes 38] [-cluster=false] [-quorum]
//	      [-only TEXT] [-keep] [-verbose]
//
// It builds the relay, and starts its own PostgreSQL and RabbitMQ. Writers commit numbered events, and consumers apply each event once,
// while one or two faults happen at a time. At the end everything runs until all events are published. See docs/chaos.md for the faults and
// the checks.
//
// The seed determines the faults with their targets and durations, and what the writers write. It does not determine what a process is
// doing when a fault begins, so two runs with the same seed are not identical.
//
// Ctrl-C or SIGTERM ends the faults early, and the checks and the report follow as usual. Ctrl-\ ends the program without them. The exit code
// is 1 if a check or the test itself failed (then the logs are kept), otherwise 130 if it was interrupted, otherwise 0.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"
)

func main() { os.Exit(start()) }

func start() int {
	o := options{out: os.Stdout}
	flag.Uint64Var(&o.seed, "seed", uint64(time.Now().UnixNano())%1_000_000, "`number` that determines the faults and the events")
	flag.DurationVar(&o.duration, "duration", 10*time.Minute, "how long to inject faults")
	flag.IntVar(&o.relays, "relays", 4, "maximum number of relays at the same time, at least 2")
	flag.IntVar(&o.outboxes, "outboxes", 4, "number of outboxes; more than one are spread over two PostgreSQL servers")
	flag.IntVar(&o.quiet, "quiet-outboxes", 38,
		"number of additional outboxes with few events on the first server; ignored with -outboxes 1")
	flag.BoolVar(&o.cluster, "cluster", true, "three RabbitMQ nodes and a quorum queue, not one node")
	flag.BoolVar(&o.quorum, "quorum", false, "consume from a quorum queue instead of a classic one")
	flag.StringVar(&o.only, "only", "", "only faults whose names contain this `text`")
	flag.BoolVar(&o.keep, "keep", false, "keep the logs, also if all checks succeeded")
	flag.BoolVar(&o.verbose, "verbose", false, "print each fault when it happens")
	flag.Parse()
	if o.outboxes == 1 {
		o.quiet = 0
	}
	if flag.NArg() > 0 || o.relays < 2 || o.outboxes < 1 || o.quiet < 0 || o.duration <= 0 || len(o.faults()) == 0 {
		flag.Usage()
		return 2
	}
	o.quorum = o.quorum || o.cluster
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGQUIT)
	defer stop()
	// A second signal must not abort the checks, because make and timeout pass on a signal that this process has already got.
	interrupted, stop := signal.NotifyContext(ctx, syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE) // so that the servers are removed even if Ctrl-C has ended a reader of the output
	defer context.AfterFunc(interrupted, func() {
		fmt.Fprintln(os.Stderr, `chaos: interrupted; the present fault ends, and then the events are checked (Ctrl-\ skips that)`)
	})()
	if err := run(ctx, interrupted, o); err != nil && ctx.Err() == nil {
		fmt.Fprintln(os.Stderr, "chaos:", err)
		return 1
	}
	if interrupted.Err() != nil {
		return 130
	}
	return 0
}
