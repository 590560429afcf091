package publisher

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	amqp "github.com/rabbitmq/amqp091-go"
	"go.uber.org/goleak"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// fixture is a running publisher, with its log.
type fixture struct {
	*Publisher
	tb    testing.TB
	vhost string
	logs  *stacktest.Buffer
	stop  func() // ends Run, and waits for it
}

// urls returns a function for Options.URLs.
func urls(list ...string) func() ([]string, error) {
	return func() ([]string, error) { return list, nil }
}

func options(url string) Options {
	return Options{
		URLs: urls(url), Exchange: "outbox", ExchangeType: "topic",
		ConfirmTimeout: stacktest.Timeout, Instance: "outbox-relay test",
	}
}

// start runs a publisher until the test ends, and returns when it is ready.
func start(tb testing.TB, o Options) *fixture {
	tb.Helper()
	b := run(tb, o)
	b.await(b.Ready(), "ready")
	return b
}

// run is like start, but does not wait until the publisher is ready.
func run(tb testing.TB, o Options) *fixture {
	tb.Helper()
	b := &fixture{tb: tb, logs: &stacktest.Buffer{}}
	o.Logger = slog.New(slog.NewTextHandler(b.logs, &slog.HandlerOptions{Level: slog.LevelDebug}))
	p, err := New(o)
	if err != nil {
		tb.Fatal(err)
	}
	endpoints, err := o.readEndpoints()
	if err != nil {
		tb.Fatal(err)
	}
	b.Publisher, b.vhost = p, endpoints[0].uri.Vhost
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		p.Run(ctx)
	}()
	b.stop = func() {
		cancel()
		<-ended
	}
	tb.Cleanup(func() {
		b.stop()
		if tb.Failed() {
			tb.Log(b.logs)
		}
	})
	return b
}

// currentSession returns nil if there is no connection.
func (b *fixture) currentSession() *session {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.session
}

func (s *session) mainChannel() *channel {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.main
}

func (s *session) countInFlight() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.inFlight)
}

func (s *session) countOnSpares() (n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, d := range s.inFlight {
		if d.channel != s.main {
			n++
		}
	}
	return n
}

// defaultFrameMax is RabbitMQ's default for frame_max.
const defaultFrameMax = 131072

// build returns the message of an event for the exchange "outbox" and the default routing key.
func build(e *event.Event) (_ amqp.Publishing, err error) {
	m := message{Event: e}
	m.dest, m.usual, _ = router{"outbox", func(e *event.Event) (string, error) { return e.Type, nil }}.route(e)
	return m.content(defaultFrameMax)
}

// denial waits until connecting has failed, and returns the reason. It ignores a timeout, which only shows that the machine is slow.
func (b *fixture) denial() (reason string) {
	b.tb.Helper()
	stacktest.Eventually(b.tb, "the connection is refused", func() bool {
		isLogged := strings.Contains(b.logs.String(), "no connection")
		reason = b.State().Reason
		return isLogged && !strings.Contains(reason, "no answer in")
	})
	return reason
}

// openChannel returns a channel on a separate connection, which is closed when the test ends.
func openChannel(tb testing.TB, url string) *amqp.Channel {
	tb.Helper()
	conn, err := amqp.Dial(url)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { _ = conn.Close() })
	ch, err := conn.Channel()
	if err != nil {
		tb.Fatal(err)
	}
	return ch
}

// declareQueue declares a queue bound to an exchange.
func declareQueue(tb testing.TB, ch *amqp.Channel, name, exchange, key string, args amqp.Table) {
	tb.Helper()
	if _, err := ch.QueueDeclare(name, false, false, false, false, args); err != nil {
		tb.Fatal(err)
	}
	if err := ch.QueueBind(name, key, exchange, false, nil); err != nil {
		tb.Fatal(err)
	}
}

func queueLength(tb testing.TB, ch *amqp.Channel, queue string) int {
	tb.Helper()
	q, err := ch.QueueDeclarePassive(queue, false, false, false, false, nil)
	if err != nil {
		tb.Fatal(err)
	}
	return q.Messages
}

func (b *fixture) await(signal <-chan struct{}, what string) {
	b.tb.Helper()
	stacktest.Await(b.tb, signal, what)
}

// publish sends the events, and returns their outcomes.
func (b *fixture) publish(events ...event.Event) []event.Outcome {
	b.tb.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 2*stacktest.Timeout)
	defer cancel()
	return b.Publish(ctx, events)(ctx)
}

// publishInBackground sends the events on a goroutine, and returns a channel for their outcomes.
func (b *fixture) publishInBackground(events []event.Event) <-chan []event.Outcome {
	outcomes := make(chan []event.Outcome, 1)
	go func() { outcomes <- b.publish(events...) }()
	return outcomes
}

// countVerdicts returns how often each verdict occurs, as in "2 acked, 1 nacked".
func countVerdicts(outcomes []event.Outcome) string {
	var counts [event.Unsendable + 1]int
	for _, o := range outcomes {
		counts[o.Verdict]++
	}
	var parts []string
	for verdict, n := range counts {
		if n > 0 {
			parts = append(parts, fmt.Sprintf("%d %s", n, event.Verdict(verdict)))
		}
	}
	return strings.Join(parts, ", ")
}

func (b *fixture) want(outcomes []event.Outcome, tallied string) {
	b.tb.Helper()
	if got := countVerdicts(outcomes); got != tallied {
		b.tb.Fatalf("got %s, want %s; last: %+v\n%s", got, tallied, outcomes[len(outcomes)-1], b.logs)
	}
}

func (b *fixture) wantLogged(text string, times int) {
	b.tb.Helper()
	if n := strings.Count(b.logs.String(), text); n != times {
		b.tb.Errorf("%q was logged %d times, want %d", text, n, times)
	}
}

func newEvents(kind string, n int) []event.Event {
	events := make([]event.Event, n)
	for i := range events {
		events[i] = event.Event{
			ID: uuid.Must(uuid.NewV7()), Sequence: int64(i + 1), AggregateType: "order", AggregateID: fmt.Sprint(i),
			Type: kind, Payload: []byte(`{"total":7}`), ContentType: "application/json", CreatedAt: time.Now(), Attempt: 1,
		}
	}
	return events
}
