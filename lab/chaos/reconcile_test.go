package main

import (
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/google/uuid"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/inbox"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// The outbox "a" has committed the events 1 and 2 of one stream. The test gives consumers the messages of a faulty relay.
func TestChecksCanFail(t *testing.T) {
	type message struct {
		number           int
		receiver, header string
	}
	conn := stacktest.Connect(t, stacktest.NewDatabase(t))
	for want, messages := range map[string][]message{
		"":             {{1, "a", "a"}, {2, "a", "a"}},
		"LOST":         {{1, "a", "a"}},
		"OUT OF ORDER": {{2, "a", "a"}, {1, "a", "a"}},
		"WRONG QUEUE":  {{1, "a", "a"}, {2, "b", "a"}},
		"WRONG NAME":   {{1, "a", "a"}, {2, "a", "b"}},
		"REPEATED":     {{1, "a", "a"}, {2, "a", "a"}, {2, "a", "a"}},
		"INVENTED":     {{1, "a", "a"}, {2, "a", "a"}, {3, "a", "a"}},
	} {
		w := &harness{dir: t.TempDir(), ledger: newLedger(), timeline: io.Discard}
		w.ledger.reserve(&outbox{name: "a"}, 2)
		w.ledger.committed([]int{1, 2}, nil)
		tx, err := conn.Begin(t.Context())
		if err == nil {
			_, err = conn.Exec(t.Context(), schema+orderedSchema+"create table events (sequence bigint, ordering_key text, payload json)")
		}
		if err != nil {
			t.Fatal(err)
		}
		for i, sent := range messages {
			c := &consumer{outbox: &outbox{name: sent.receiver}, ledger: w.ledger, random: rand.New(rand.NewPCG(1, 1))}
			m := &inbox.Message{OrderingKey: "stream 1", Delivery: amqp.Delivery{
				MessageId: uuid.UUID{byte(sent.number)}.String(), CorrelationId: strconv.Itoa(sent.number),
				Headers: amqp.Table{"x-outbox-attempt": "1", "x-outbox": sent.header},
				Body:    fmt.Appendf(nil, `{"number": %d, "stream": 1, "position": %[1]d}`, sent.number),
			}}
			if slices.Contains(messages[:i], sent) {
				c.observe(m, inbox.Duplicate)
				continue
			}
			if err := c.handle(t.Context(), tx, m); err != nil && w.ledger.knows(sent.number) {
				t.Fatal(err)
			}
			c.observe(m, inbox.Handled)
		}
		effects := map[int]int{}
		if err := addEffects(t.Context(), conn, effects); err != nil {
			t.Fatal(err)
		}
		w.compare(&totals{}, effects)
		isOther := func(finding string) bool { return !strings.HasPrefix(finding, want) }
		if (want == "") != (len(w.findings) == 0) || slices.ContainsFunc(w.findings, isOther) {
			t.Errorf("want %q, but the findings are %q", want, w.findings)
		}
		if err := tx.Rollback(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
}
