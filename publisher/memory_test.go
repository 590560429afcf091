package publisher

import (
	"runtime"
	"strconv"
	"strings"
	"testing"

	"github.com/google/uuid"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// usedMemory returns the bytes of the whole process's heap and stacks that are in use.
func usedMemory() int {
	runtime.GC()
	runtime.GC() // the second one frees the buffers in pools
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int(m.HeapAlloc + m.StackInuse)
}

// A process may have hundreds of publishers. Each has sent a megabyte here.
func TestIdlePublisherNeedsLittleMemory(t *testing.T) { // not parallel, because it measures the whole process
	url, events := stacktest.NewVhost(t), newEvents("a", 100)
	for i := range events {
		events[i].Payload = make([]byte, 10_000)
	}
	declareQueue(t, openChannel(t, url), "all", "amq.topic", "#", map[string]any{"x-max-length": 0})
	o := options(url)
	o.Exchange, o.ExchangeType = "amq.topic", ""
	const publishers = 30
	before := usedMemory()
	for range publishers {
		b := start(t, o)
		b.want(b.publish(events...), "100 acked")
	}
	each := (usedMemory() - before) / publishers >> 10
	runtime.KeepAlive(events)
	t.Logf("%d KiB of heap and stacks for each publisher", each)
	if each > 150 { // stacks are larger with the race detector
		t.Error("that is too much")
	}
}

// Each event has a type and exchanges of its own, with the longest names that are possible.
func TestHistoryNeedsLittleMemory(t *testing.T) { // not parallel, because it measures the whole process
	longType, longExchange := strings.Repeat("t", 1000), strings.Repeat("x", 240)
	var h history
	before := usedMemory()
	for i := range 2*maxHistory - 1 { // so the maps were full once, and are nearly full again
		number := strconv.Itoa(i)
		e := event.Event{ID: uuid.New(), Type: longType + number}
		h.recordConfirm(&e, longExchange+number)
		h.recordDenial(number+longExchange, event.Outcome{Reason: number + longType})
		h.recordRiskyType(e.Type)
		h.recordSilentType(e.Type)
		h.recordInFlightAtClose(e.ID)
	}
	size := (usedMemory() - before) >> 20
	t.Logf("%d MiB", size)
	entries := max(len(h.working), len(h.denied), len(h.riskyTypes), len(h.silentTypes), len(h.atClose))
	if size > 10 || entries > maxHistory {
		t.Errorf("the history has %d MiB, and up to %d entries in a map", size, entries)
	}
}

func TestReturnsOfOneReadFitTheirChannel(t *testing.T) {
	t.Parallel()
	smallest, err := build(&event.Event{})
	if err != nil {
		t.Fatal(err)
	}
	const returnFrame, tlsRecord = 17 + len("NO_ROUTE"), 16 << 10
	const headerFrame = 8 + 14 // without any property
	size := returnFrame + headerFrame + fieldSize(smallest.Headers) - 1 + len(smallest.MessageId)
	if n := (tlsRecord+maxReadSize)/size + 1; n > maxReturns {
		t.Errorf("one read can complete %d returns of %d bytes", n, size)
	}
}

func TestReturnsAreKeptUntilSomebodyAsks(t *testing.T) {
	t.Parallel()
	b := start(t, options(stacktest.NewVhost(t)))
	await := b.Publish(t.Context(), newEvents("a", 5000))
	b.want(b.publish(newEvents("a", 1)...), "1 returned") // its confirm comes after all those returns
	b.want(await(t.Context()), "5000 returned")
}
