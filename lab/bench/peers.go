package main

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"

	amqp "github.com/rabbitmq/amqp091-go"
)

// peers compares the drain of alternatives with that of outbox-relay in the same round. They also publish with confirms. They run in this
// process, which is an advantage for them.
func peers(ctx context.Context, b *bench) error {
	n := b.scaled(20_000)
	relay, err := b.measureDrain(ctx, outbox{}, classic, n)
	if err != nil {
		return err
	}
	for _, c := range []system{notifyLoop{}, watermillForwarder{}, riverJobs{}} {
		d, err := b.measureDrain(ctx, c, classic, n)
		if err != nil {
			return err
		}
		b.report.add(c.name()+", drain, against outbox-relay", "/s", d.rate, relay.rate, noGoal)
	}
	return nil
}

// peerProcess is an alternative that runs in a process of its own, so that it can fail alone, and has its own CPU time.
type peerProcess struct{ system }

func (p peerProcess) start(_ context.Context, sb *sandbox) (running, error) { return p.run(sb) }

// run starts this program again, which then calls runPeer.
func (p peerProcess) run(sb *sandbox) (*relayProcess, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	return outbox{program: self, label: p.name(), flags: []string{"--peer=" + p.name()}, kill: true}.run(sb)
}

// runPeer is `bench run`, which runs an alternative until it is killed. args are those of `outbox-relay run`, and --peer with its name.
func runPeer(args []string) (err error) {
	flags := map[string]string{}
	for _, arg := range args {
		name, value, _ := strings.Cut(arg, "=")
		flags[name] = value
	}
	all := []system{notifyFloor{}, notifyLoop{}, riverJobs{}, watermillForwarder{}}
	i := slices.IndexFunc(all, func(s system) bool { return s.name() == flags["--peer"] })
	if i < 0 {
		return fmt.Errorf("there is no peer %q", flags["--peer"])
	}
	sb := &sandbox{name: flags["--exchange"], databaseURL: flags["--database-url"], amqpURL: flags["--amqp-url"]}
	if sb.broker, err = amqp.Dial(sb.amqpURL); err != nil {
		return err
	}
	if _, err := all[i].start(context.Background(), sb); err != nil {
		return err
	}
	select {}
}
