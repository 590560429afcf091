package main

import (
	"context"
	"fmt"
	"os/exec"
	"slices"

	"github.com/outbox-relay/outbox-relay/internal/stack"
	"github.com/outbox-relay/outbox-relay/sql"

	"github.com/outbox-relay/outbox-relay/lab/kit"
)

// patternEntry is the name of the entry in the config file that has a pattern of schemas, and of its vhost.
const patternEntry = "tenants"

// outbox is an outbox with its own queues, writers and consumers.
type outbox struct {
	name    string
	entry   string // name of its entry in the config file, and of its vhost
	schema  string // also contains the tables of the writers and consumers
	server  int    // index in harness.databases
	quorum  bool
	isQuiet bool // gets few events, and has only one writer and one consumer

	writeNow chan struct{} // ends the pause of a quiet outbox's writer

	databaseURL, amqpURL string // without proxies; the search_path is the schema
}

// createOutboxes creates the outboxes, on each PostgreSQL server in turn. The servers have the same names of schemas, as shards do. If there
// are several outboxes, those of the first server belong to one pattern, and so share a relay's connection to RabbitMQ.
// The quiet outboxes come last, and all belong to that pattern.
func (w *harness) createOutboxes(ctx context.Context, program string) error {
	for i := range w.o.outboxes + w.o.quiet {
		o := &outbox{name: "outbox", schema: "outbox", server: i % len(w.databases), quorum: w.o.quorum}
		if w.o.outboxes > 1 {
			o.name, o.schema = fmt.Sprint("tenant-", i+1), fmt.Sprint("outbox_", i/len(w.databases)+1)
		}
		if i >= w.o.outboxes {
			o.isQuiet, o.server, o.schema = true, 0, fmt.Sprint("outbox_", i+1)
			o.writeNow = make(chan struct{})
		}
		if o.entry = o.name; w.o.outboxes > 1 && o.server == 0 {
			o.entry, o.name = patternEntry, patternEntry+"."+o.schema
		}
		databaseURL := w.databases[o.server].DatabaseURL
		o.databaseURL, o.amqpURL = databaseURL+"&search_path="+o.schema, w.servers.AMQPURL+o.entry
		migrate := exec.CommandContext(ctx, program, "migrate", "--schema", o.schema)
		migrate.Env = []string{"DATABASE_URL=" + databaseURL}
		if out, err := migrate.CombinedOutput(); err != nil {
			return fmt.Errorf("outbox-relay migrate: %w\n%s", err, out)
		}
		statements := sql.GrantStatements(o.schema) + schema + orderedSchema
		if i < len(w.databases) {
			statements += "create role " + relayRole + " login in role outbox_relay"
		}
		if err := kit.Exec(ctx, o.databaseURL, statements); err != nil {
			return fmt.Errorf("creating the application's tables: %w", err)
		}
		if len(w.outboxesOf(o.entry)) == 0 {
			if err := o.createVhost(ctx, w.servers); err != nil {
				return fmt.Errorf("creating the vhost %s: %w", o.entry, err)
			}
		}
		if err := o.declareQueues(); err != nil {
			return fmt.Errorf("declaring the queues of %s: %w", o.name, err)
		}
		w.outboxes = append(w.outboxes, o)
	}
	return nil
}

func (o *outbox) createVhost(ctx context.Context, broker *stack.Stack) error {
	if _, err := broker.Rabbitmqctl(ctx, "add_vhost", o.entry); err != nil {
		return err
	}
	_, err := broker.Rabbitmqctl(ctx, "set_permissions", "-p", o.entry, "guest", ".*", ".*", ".*")
	return err
}

// repeatOutboxes returns each quiet outbox once, and each other outbox n times.
func (w *harness) repeatOutboxes(n int) (repeated []*outbox) {
	for i := range n * w.o.outboxes {
		repeated = append(repeated, w.outboxes[i/n])
	}
	return append(repeated, w.outboxes[w.o.outboxes:]...)
}

// outboxesOf returns the outboxes of an entry in the config file.
func (w *harness) outboxesOf(entry string) []*outbox {
	return slices.DeleteFunc(slices.Clone(w.outboxes), func(o *outbox) bool { return o.entry != entry })
}

// qualify returns the name of one of the outbox's queues, or one of its routing keys.
func (o *outbox) qualify(name string) string { return o.name + "." + name }
