package relay_test

import (
	"fmt"
	"io"
	"log/slog"
	"regexp"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	"github.com/outbox-relay/outbox-relay/relay"
)

// hangingQueue returns the routing key of a queue that confirms nothing until the test ends, because its process is suspended.
func (s *shop) hangingQueue(t *testing.T) string {
	t.Helper()
	ch := must(s.broker.Channel())
	name := must(ch.QueueDeclare("", false, true, true, false, nil)).Name
	check(ch.QueueBind(name, name, "amq.topic", false, nil))
	process := func(verb string) {
		stacktest.Rabbitmqctl(t, "eval", fmt.Sprintf(`{ok, Q} = rabbit_amqqueue:lookup(rabbit_misc:r(<<"%s">>, queue, <<"%s">>)),
			ok = sys:%s(amqqueue:get_pid(Q)).`, must(amqp.ParseURI(s.amqpURL)).Vhost, name, verb))
	}
	process("suspend")
	t.Cleanup(func() { process("resume") })
	return name
}

// expectInOrder waits for the events with the sequence numbers from first to last. It ignores repeats of earlier ones.
func (s *shop) expectInOrder(t *testing.T, first, last int) {
	t.Helper()
	for next := first; next <= last; {
		var got int
		must(fmt.Sscan(fmt.Sprint(stacktest.Await(t, s.messages, "an event of the healthy tenant").Headers["x-outbox-sequence"]), &got))
		if got > next {
			t.Fatalf("event %d has overtaken event %d", got, next)
		}
		if got == next {
			next++
		}
	}
}

// One tenant makes the relay lose its connection to RabbitMQ again and again, while another sends events with an ordering key.
func TestTenantInTroubleDelaysOthersOnlyOnce(t *testing.T) {
	t.Parallel()
	const insert = `insert into outbox_bad.events (aggregate_type, aggregate_id, event_type, payload, exchange, routing_key)
		select 'order', '1', $1, '{}', $2, $3 from generate_series(1, $4)`
	for name, makeTrouble := range map[string]func(*testing.T, *shop){
		"a hanging queue for the same type": func(t *testing.T, s *shop) {
			s.exec(insert, "order.created", nil, s.hangingQueue(t), 3)
		},
		"so many events for a hanging queue that RabbitMQ stops reading": func(t *testing.T, s *shop) {
			s.exec(insert, "invoice.created", nil, s.hangingQueue(t), 3000)
		},
		"events that close the connection": func(_ *testing.T, s *shop) {
			s.exec(insert, "invoice.created", "", "amq.rabbitmq.reply-to.a.b", 100) // of RabbitMQ 3.10
			s.exec(insert, "invoice.created", strings.Repeat("ä", 127), "a", 100)   // of RabbitMQ 4.2
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newShop(t)
			s.migrate("outbox_bad")
			var logs stacktest.Buffer
			countLines := func(message, outbox string) int {
				return len(regexp.MustCompile(`msg="`+message+`[^"]*" outbox=`+outbox+` `).FindAllString(logs.String(), -1))
			}
			const lost, everyOutbox, pattern, healthy = "lost the connection to RabbitMQ", `\S+`, `outbox\*`, "outbox"
			c := s.config()
			c.Schema = "outbox*"
			c.ConfirmTimeout = time.Second
			c.Grace = time.Second
			r := newRelay(t, relay.Options{Logger: slog.New(slog.NewTextHandler(io.MultiWriter(&logs, t.Output()), nil))}, c)
			start(t, r)
			awaitNotReady(t, r)

			makeTrouble(t, s)
			sent := 0
			var longestWait time.Duration
			stacktest.Eventually(t, "the trouble has gone on for a while", func() bool {
				// Another version of RabbitMQ may close only the channel. Then the events fail without a lost connection.
				isOver := countLines(lost, everyOutbox) >= 3 || s.countEvents("PENDING", "outbox_bad")+s.countEvents("PUBLISHING", "outbox_bad") == 0
				began := time.Now()
				s.exec(`insert into outbox.events (aggregate_type, aggregate_id, event_type, payload, routing_key, ordering_key)
					select 'order', '1', 'order.created', '{}', $1, 'order 1' from generate_series(1, 3)`, s.queue)
				s.expectInOrder(t, sent+1, sent+3)
				sent += 3
				longestWait = max(longestWait, time.Since(began))
				return isOver
			})
			t.Log("the healthy tenant has waited at most", longestWait)

			stacktest.Eventually(t, "its events are PUBLISHED", func() bool { return s.countEvents("PUBLISHED", healthy) == sent })
			var attempts int
			check(s.pool.QueryRow(t.Context(), "select max(attempts) from outbox.events").Scan(&attempts))
			if attempts != 1 {
				t.Errorf("an event of the healthy tenant has needed %d attempts", attempts)
			}
			// On a machine that stalls, confirms of the healthy tenant can really be late. But it, too, can cause only one loss of the
			// shared connection, and is blamed only for losing its own.
			if n := countLines(lost, pattern); n > 2 {
				t.Errorf("the shared connection was lost %d times", n)
			}
			if countLines("a queue gives no confirms", healthy) > 0 && countLines(lost, healthy) == 0 {
				t.Error("the log blames the healthy tenant")
			}
		})
	}
}
