package main

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/outbox-relay/outbox-relay/lab/child"
	"github.com/outbox-relay/outbox-relay/lab/kit"
)

const (
	defaultPrefetch    = 2000
	fullPrefetchPhrase = "the queue waits" // in the warning of each consumer
	consumersTimeout   = 5 * time.Minute   // for each step that the benchmark waits for
)

// language is one of the project's consumers, with its handler from the folder handler.
type language struct {
	name    string // also the name of the consumer and of its queue
	command []string
}

var languages = []language{
	{"go-consumer", []string{"./handler"}},
	{"typescript-consumer", []string{"node", "handler.ts"}},
	{"python-consumer", []string{"/usr/bin/python3", "handler.py"}}, // Debian's packages are for Debian's Python
}

// installLanguages puts the programs of all languages into b.dir.
func (b *bench) installLanguages(ctx context.Context) error {
	const script = `go build -o "$1" ./bench/handler
		cp bench/handler/handler.* ../examples/*/consumer.* ../examples/typescript/package*.json "$1"
		cd "$1"
		npm ci --omit=dev --no-audit --no-fund --prefer-offline`
	if out, err := exec.CommandContext(ctx, "sh", "-ec", script, "sh", b.dir).CombinedOutput(); err != nil {
		return fmt.Errorf("installing the consumers: %w\n%s", err, out)
	}
	return nil
}

// consumerGroup is a sandbox with a relay and consumer processes. Each language that was started gets all events.
type consumerGroup struct {
	*sandbox
	processes []*child.Process
	died      chan error // receives an error for each process that ends by itself
}

// withConsumers starts a relay and a process for each of members, and calls measure. settings are environment variables.
func (b *bench) withConsumers(ctx context.Context, members []language, measure func(*consumerGroup) error, settings ...string) error {
	return b.withSandbox(ctx, classic, func(sb *sandbox) (err error) {
		if err := errors.Join(outbox{}.prepare(ctx, sb), sb.ch.QueueUnbind(sb.name, "#", sb.name, nil)); err != nil {
			return err
		}
		relay, err := outbox{}.run(sb)
		if err != nil {
			return err
		}
		g := &consumerGroup{sandbox: sb, died: make(chan error, len(members)+1)} // measureRate starts one more
		defer func() { err = errors.Join(err, relay.stop(), g.close()) }()
		for _, l := range members {
			if err := g.start(ctx, l, settings...); err != nil {
				return err
			}
		}
		return measure(g)
	})
}

// start starts a process, and waits until it has subscribed.
func (g *consumerGroup) start(ctx context.Context, l language, settings ...string) error {
	cmd := exec.Command(l.command[0], l.command[1:]...)
	cmd.Dir = g.bench.dir
	cmd.Env = slices.Concat(child.Environment("DATABASE_URL="+g.databaseURL, "AMQP_URL="+g.amqpURL,
		"NAME="+l.name, "EXCHANGE="+g.name, "WORKERS="), settings)
	p, err := child.Start(cmd, l.name, filepath.Join(cmd.Dir, g.bench.nextName()+".log"), func(err error) { g.died <- err })
	if err != nil {
		return err
	}
	g.processes = append(g.processes, p)
	return g.awaitLog(ctx, p, "consuming")
}

// close kills the processes, and deletes their queues. It returns an error if a process had ended by itself.
func (g *consumerGroup) close() (err error) {
	for _, p := range g.processes {
		p.Kill()
	}
	for len(g.died) > 0 {
		err = errors.Join(err, <-g.died)
	}
	for _, l := range languages {
		for _, queue := range []string{l.name, l.name + ".dead"} {
			_, deleteErr := g.ch.QueueDelete(queue, false, false, false)
			err = errors.Join(err, deleteErr)
		}
	}
	return err
}

// send inserts n events, numbered from first, which take turns over so many ordering keys.
func (sb *sandbox) send(ctx context.Context, eventType string, first, n, keys int) error {
	return sb.insertRange(ctx, first, first+n-1, payloadSize, eventType, "ordering_key", fmt.Sprint("'key ' || i % ", keys))
}

func hasLogged(p *child.Process, phrase string) bool {
	return strings.Contains(strings.Join(p.Log(), "\n"), phrase)
}

func (g *consumerGroup) awaitLog(ctx context.Context, p *child.Process, phrase string) error {
	kit.WaitFor(ctx, consumersTimeout, func() bool { return hasLogged(p, phrase) || len(g.died) > 0 })
	if !hasLogged(p, phrase) {
		return fmt.Errorf("%s has not logged %q:\n%s", p.Name, phrase, summarizeLog(p))
	}
	return nil
}

// awaitTrue repeats a query until it returns true.
func (g *consumerGroup) awaitTrue(ctx context.Context, query string, args ...any) error {
	for began := time.Now(); time.Since(began) < consumersTimeout && len(g.died) == 0; time.Sleep(250 * time.Millisecond) {
		var isTrue bool
		if err := g.db.QueryRow(ctx, query, args...).Scan(&isTrue); err != nil || isTrue {
			return err
		}
	}
	return fmt.Errorf("this has not become true: %s %v", query, args)
}
