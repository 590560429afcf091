package integration_test

import (
	"context"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/inbox"
	"github.com/outbox-relay/outbox-relay/internal/stack"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// wantSaid checks that a command succeeds, and that its output contains each of parts.
func (o *outbox) wantSaid(command string, parts ...string) {
	o.tb.Helper()
	code, said := o.run(strings.Fields(command)...)
	for _, part := range parts {
		if code != 0 || !strings.Contains(said, part) {
			o.tb.Errorf("%s: want %q, got exit code %d and\n%s", command, part, code, said)
		}
	}
}

func TestConsumerThatFailsAfterABadDeployIsReported(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	o.exec("create table invoices (amount integer)")
	o.relay().ready()
	o.consumeWithInbox("#", func(ctx context.Context, tx pgx.Tx, _ *inbox.Message) error {
		_, err := tx.Exec(ctx, "insert into invoices (total) values (1)")
		return err
	})
	o.insert(newLedger(), "order.placed", 3)
	o.eventually("all have failed", func() bool { return o.count("select count(*) from outbox.inbox_failures") == 3 })
	for _, command := range []string{"status", "doctor"} {
		o.wantSaid(command, `consumer "billing" is failing to handle 3 events`, `column "total"`)
	}
	o.exec("alter table invoices rename amount to total")
	o.eventually("all are handled", func() bool { return o.count("select count(*) from invoices") == 3 })
	o.wantSaid("status", "all is well")
}

//test:slow starts a server of its own
func TestRelayCountsTheFailuresOfConsumersIfItCan(t *testing.T) {
	t.Parallel()
	servers := stacktest.StartServers(t, stack.Options{NoRabbitMQ: true})
	o := newOutboxAt(t, servers.DatabaseURL, "outbox")
	o.migrateWithRoles()
	asRelay := o.via(o.as("relay", "outbox_relay"), o.amqpURL)
	o.exec("select outbox.count_failure('billing', gen_random_uuid(), 'private'), outbox.first_seen('stock', gen_random_uuid())")
	o.exec("select outbox.give_up(repeat('x', 300) || n, gen_random_uuid(), '') from generate_series(1, 2) n")
	scrape := func(relay *process, series string) (page string) {
		o.eventually(series, func() bool {
			_, page = relay.get("/metrics")
			return strings.Contains(page, series)
		})
		return page
	}

	relay := asRelay.relay().ready()
	scrape(relay, `outbox_consumer_events{consumer="billing",state="failing"} 1`)
	scrape(relay, `outbox_consumer_events{consumer="stock",state="waiting"} 0`)
	scrape(relay, `xxx",state="given_up"} 2`)
	asRelay.wantSaid("status", "is failing to handle 1 event", "as a member of outbox_operator")
	if o.count("select has_column_privilege('outbox_relay', 'outbox.inbox_failures', 'last_error', 'select')::int") == 1 {
		t.Error("the relay may read the errors")
	}
	relay.stop()

	lock := o.connect()
	_, err := lock.Exec(t.Context(), "begin; lock table outbox.inbox_failures")
	must(t, err)
	relay = asRelay.relay().ready()
	if page := scrape(relay, "outbox_events{"); strings.Contains(page, "outbox_consumer_events") {
		t.Error("there is a metric of a locked inbox")
	}
	relay.stop()
	must(t, lock.Close(t.Context()))

	o.exec("revoke select on outbox.inbox, outbox.inbox_failures from outbox_relay") // as in the grants of version 2
	relay = asRelay.relay().ready()
	o.consume()
	o.insert(newLedger(), "order.placed", 1)
	o.allPublished()
	if page := scrape(relay, "outbox_events{"); strings.Contains(page, "outbox_consumer_events") {
		t.Error("there is a metric without the grant")
	}
	asRelay.wantSaid("status", "the inbox can't be read")
	asRelay.wantSaid("doctor", "can't count the failures of consumers")
	relay.stop()
	if log := relay.log.String(); strings.Contains(log, "inbox") || strings.Contains(log, "metrics lack") {
		t.Errorf("the relay complains:\n%s", log)
	}
}
