// Command demo shows the relay at work: a sample shop saves orders, and the relay publishes their events. With -crash it kills processes
// instead, to compare which ways of sending an event lose or duplicate it.
//
//	demo [-relay ./outbox-relay] [-duration 10s] [-keep | -crash]
//
// It starts its own PostgreSQL and RabbitMQ. Without -crash it uses the servers that DATABASE_URL and AMQP_URL name, if they are set.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"github.com/outbox-relay/outbox-relay/lab/demo/crash"
	"github.com/outbox-relay/outbox-relay/lab/demo/orders"
)

const nextSteps = `
Next:
  make demo-keep    keeps the servers and the relay running, for events of your own
  make demo-crash   kills processes, and compares what is left with an outbox and without one
`

func main() { os.Exit(runMain()) }

func runMain() int {
	relay := flag.String("relay", "./outbox-relay", "`path` of outbox-relay")
	duration := flag.Duration("duration", 10*time.Second, "how long the sample shop takes orders while notifications work")
	keep := flag.Bool("keep", false, "leave the servers and the relay up after the orders, until Ctrl-C")
	crashes := flag.Bool("crash", false, "compare what is left when processes are killed")
	flag.Parse()
	isWorker := flag.Arg(0) == crash.WorkerArgument // a process that package crash has started, to kill it
	if flag.NArg() > 0 && !isWorker || *duration < time.Second || *keep && *crashes {
		flag.Usage()
		return 2
	}
	// SIGHUP (the terminal was closed) and SIGPIPE (as in `demo | head`) must also stop the servers and remove their files.
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGPIPE)
	defer stop()
	context.AfterFunc(ctx, stop) // a second Ctrl-C ends the program at once
	var err error
	if isWorker {
		err = crash.RunWorker(ctx)
	} else {
		err = runDemo(ctx, *relay, *duration, *keep, *crashes)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "demo:", err)
		return 1
	}
	return 0
}

func runDemo(ctx context.Context, relay string, duration time.Duration, keep, crashes bool) error {
	relay, err := filepath.Abs(relay)
	if err != nil {
		return err
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}
	if crashes {
		return crash.Run(ctx, crash.Options{Relay: relay, Worker: self, Window: 10 * time.Second, Out: os.Stdout})
	}
	err = orders.Run(ctx, orders.Options{
		Relay: relay, DatabaseURL: os.Getenv("DATABASE_URL"), AMQPURL: os.Getenv("AMQP_URL"),
		Duration: duration, Keep: keep, Out: os.Stdout, CatchUpTimeout: 15 * time.Second,
	})
	if err == nil && ctx.Err() == nil {
		fmt.Print(nextSteps)
	}
	return err
}
