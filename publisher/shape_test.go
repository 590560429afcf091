package publisher

import (
	"fmt"
	"runtime"
	"sort"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// headerShapes contains functions that return headers which grow with n.
var headerShapes = map[string]func(n int) string{
	"long text": func(n int) string { return `{"a":"` + strings.Repeat("x", n) + `"}` },
	"long CC":   func(n int) string { return `{"CC":[` + strings.Repeat(`"`+strings.Repeat("k", 200)+`",`, n) + `"k"]}` },
	"numbers":   func(n int) string { return `{"a":[` + strings.Repeat("0,", n) + `0]}` },
	"nulls":     func(n int) string { return `{"a":[` + strings.Repeat("null,", n) + `null]}` },
	"arrays":    func(n int) string { return `{"a":` + strings.Repeat("[", n) + "0" + strings.Repeat("]", n) + `}` },
	"objects":   func(n int) string { return strings.Repeat(`{"a":`, n+1) + "0" + strings.Repeat("}", n+1) },
	"many headers": func(n int) string {
		var b strings.Builder
		for i := range n {
			fmt.Fprintf(&b, `"%x":null,`, i)
		}
		return "{" + b.String() + `"":0}`
	},
}

// The largest headers of each shape that the publisher accepts are returned to it, and reach a consumer after a quorum queue has delivered
// them again, and three queues have dead-lettered them. Each of these steps adds headers.
func TestLargestHeadersSurviveDeadLettering(t *testing.T) {
	t.Parallel()
	url := stacktest.NewVhost(t)
	b, ch := start(t, options(url)), openChannel(t, url)
	var queues []string
	for i := range 4 {
		queues = append(queues, fmt.Sprint(strings.Repeat("q", 150), i))
	}
	var deliveries []<-chan amqp.Delivery
	for i, name := range queues {
		args := amqp.Table{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": queues[(i+1)%len(queues)]}
		if i == 0 {
			args[amqp.QueueTypeArg] = amqp.QueueTypeQuorum
		}
		if _, err := ch.QueueDeclare(name, true, false, false, false, args); err != nil {
			t.Fatal(err)
		}
		d, err := ch.Consume(name, "", false, false, false, false, nil)
		if err != nil {
			t.Fatal(err)
		}
		deliveries = append(deliveries, d)
	}
	if err := ch.QueueBind(queues[0], "bound", "outbox", false, nil); err != nil {
		t.Fatal(err)
	}
	for name, shape := range headerShapes {
		e := newEvents("other", 1)[0]
		tooLarge := sort.Search(defaultFrameMax, func(n int) bool {
			e.Headers = []byte(shape(n))
			_, err := build(&e)
			return err != nil
		})
		t.Logf("%s: up to %d", name, tooLarge-1)
		e.Headers = []byte(shape(tooLarge))
		b.want(b.publish(e), "1 impossible")
		e.Headers = []byte(shape(tooLarge - 1))
		b.want(b.publish(e), "1 returned")
		e.Type = "bound"
		b.want(b.publish(e), "1 acked")
		for step, queue := range []int{0, 0, 1, 2, 3} {
			got := stacktest.Await(t, deliveries[queue], "a delivery")
			if got.MessageId != e.ID.String() {
				t.Fatalf("%s: the consumer has lost its connection at step %d", name, step)
			}
			var err error
			if queue == len(queues)-1 {
				err = got.Ack(false)
			} else {
				err = got.Reject(step == 0)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
	}
	b.wantLogged("lost the connection", 0)
}

// Building a message allocates no more than a multiple of one frame, whatever the event is, and the client can encode the message.
func FuzzMessage(f *testing.F) {
	f.Add("order.created", `{"traceparent":"00","n":[1,2.5,{"a":null}]}`, `{"priority":5,"timestamp":"2026-01-02T15:04:05Z"}`, []byte(`{}`), uint16(0))
	f.Add(strings.Repeat("é", 128), `{"x-outbox-attempt":1e999,"CC":["a"]}`, `{"expiration":1e131071}`, []byte{0, 255}, uint16(0))
	f.Add("", `{"a":[*1e308,*0]}`, `{"priority":[*{},*0]}`, []byte(`[1e131071]`), uint16(4000))
	f.Add("", `{"a":[*{"":0},*0]}`, ``, []byte(nil), uint16(18_000))
	f.Add("", `{"a":[*0,0,0,0,0,0,0,0,*0]}`, ``, []byte(nil), uint16(60_000))
	f.Add("", ``, `{"type":[*0,0,0,0,0,0,0,0,*0]}`, []byte(nil), uint16(60_000))
	for _, shape := range headerShapes {
		for _, n := range []int{maxHeaderDepth - 1, 200, 9000} {
			f.Add("a", shape(n), "", []byte(nil), uint16(0))
		}
	}
	f.Fuzz(func(t *testing.T, text, headers, properties string, payload []byte, repeats uint16) {
		e := event.Event{
			Type: text, AggregateID: text, Headers: inflate(headers, repeats), Properties: inflate(properties, repeats),
			Payload: inflate(string(payload), repeats),
		}
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		content, err := build(&e)
		runtime.ReadMemStats(&after)
		if allocated := after.TotalAlloc - before.TotalAlloc; allocated > uint64(256<<10+100*min(len(e.Headers)+len(e.Properties), defaultFrameMax)) {
			t.Errorf("%d bytes allocated for %d of headers and %d of properties", allocated, len(e.Headers), len(e.Properties))
		}
		if err != nil {
			if len(err.Error()) > 1000 {
				t.Errorf("a reason of %d bytes", len(err.Error()))
			}
			return
		}
		if err := content.Headers.Validate(); err != nil {
			t.Error(err)
		}
		if size, depth := measure(content.Headers); size > defaultFrameMax/2 || depth > maxHeaderDepth+1 {
			t.Errorf("the headers have %d bytes and %d levels", size, depth)
		}
		for _, short := range []string{content.Type, content.CorrelationId, content.ReplyTo, content.AppId, content.ContentEncoding} {
			if len(short) > maxShortString {
				t.Errorf("a property of %d bytes", len(short))
			}
		}
		if content.Headers[headerPrefix+"attempt"] != "0" || string(content.Body) != string(e.Payload) {
			t.Error("the producer has changed the relay's headers, or the relay the payload")
		}
	})
}

// inflate repeats the part of a text between its first two asterisks, up to 2 MiB, because the fuzzer itself makes few large inputs.
func inflate(text string, repeats uint16) []byte {
	parts := strings.SplitN(text, "*", 3)
	if len(parts) < 3 {
		return []byte(text)
	}
	return []byte(parts[0] + strings.Repeat(parts[1], min(int(repeats), 2<<20/(len(parts[1])+1))) + parts[2])
}

// measure returns the size of a value in the format of AMQP 0-9-1, 4.2.5.5, and how many arrays and tables are nested in it.
func measure(v any) (size, depth int) {
	add := func(nameSize int, inner any) {
		s, d := measure(inner)
		size, depth = size+nameSize+s, max(depth, d)
	}
	switch v := v.(type) {
	case nil:
		return 1, 0
	case bool:
		return 1 + 1, 0
	case string:
		return 1 + 4 + len(v), 0
	case []any:
		for _, inner := range v {
			add(0, inner)
		}
	case amqp.Table:
		for name, inner := range v {
			add(1+len(name), inner)
		}
	default:
		return 1 + 8, 0
	}
	return 1 + 4 + size, depth + 1
}
