package command

import (
	"context"
	"runtime/debug"
	"runtime/metrics"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/chans"
)

const (
	// gcPercent is the value for GOGC. With Go's default of 100 the garbage collector would run all the time, because the live heap is only
	// a few megabytes.
	gcPercent = 300
	// memoryLimit is the value for GOMEMLIMIT, in bytes. Without this limit gcPercent would let the heap grow to four times its live size,
	// which is too much when events are large.
	memoryLimit = 64 << 20
	// maxGarbage limits the room for garbage, in bytes. A live heap that large consists of large events, which are cheap to collect.
	maxGarbage = 48 << 20
)

// configureGC sets the parameters of the garbage collector, unless the environment variables GOGC and GOMEMLIMIT set them. Until ctx is done,
// it raises the limit whenever the relay needs more, as with hundreds of outboxes. Otherwise the collector would run all the time.
func configureGC(ctx context.Context, lookupEnv func(string) (string, bool)) {
	if _, set := lookupEnv("GOGC"); !set {
		debug.SetGCPercent(gcPercent)
	}
	if _, set := lookupEnv("GOMEMLIMIT"); set {
		return
	}
	for limit := int64(0); ; {
		if needed := max(memoryLimit, neededMemory()); needed != limit {
			limit = needed
			debug.SetMemoryLimit(limit)
		}
		if !chans.Sleep(ctx, time.Second, nil) {
			return
		}
	}
}

// neededMemory returns the sum of the memory outside the heap, the live heap, and room for garbage, in bytes.
func neededMemory() int64 {
	read := func(name string) int64 {
		sample := []metrics.Sample{{Name: name + ":bytes"}}
		metrics.Read(sample)
		return int64(sample[0].Value.Uint64())
	}
	outsideHeap := read("/memory/classes/total")
	for _, class := range []string{"objects", "unused", "free", "released"} {
		outsideHeap -= read("/memory/classes/heap/" + class)
	}
	live := read("/gc/heap/live")
	return outsideHeap + live + min(live*3/4, maxGarbage)
}
