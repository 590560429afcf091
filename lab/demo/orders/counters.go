package orders

import (
	"bufio"
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/outbox-relay/outbox-relay/lab/child"
)

// counters contains the metrics that the demo shows, by name with labels.
type counters map[string]int

// metricsTimeout is the time after which readCounters gives up.
const metricsTimeout = time.Minute

// readCounters reads the metrics of the relay. It retries after an error, because the machine may be busy. If the relay has died, ctx is
// done soon, and its cause says how the process ended.
func readCounters(ctx context.Context, relay *child.Relay) (counters, error) {
	deadline := time.Now().Add(metricsTimeout)
	for {
		c, err := requestCounters(ctx, relay)
		if err == nil || ctx.Err() != nil || time.Now().After(deadline) {
			return c, err
		}
		sleep(ctx, 100*time.Millisecond)
	}
}

func requestCounters(ctx context.Context, relay *child.Relay) (counters, error) {
	response, err := relay.Get(ctx, "/metrics")
	if err != nil {
		return nil, fmt.Errorf("asking the relay for its metrics: %w", err)
	}
	defer func() { _ = response.Body.Close() }()
	c := counters{}
	lines := bufio.NewScanner(response.Body)
	for lines.Scan() {
		series, text, _ := strings.Cut(lines.Text(), " ")
		if series != publishedTotal && !strings.HasPrefix(series, wakeupsTotal) {
			continue
		}
		value, err := strconv.ParseFloat(text, 64)
		if err != nil {
			return nil, fmt.Errorf("reading the relay's metrics: %w", err)
		}
		c[series] = int(value)
	}
	return c, lines.Err()
}

const (
	publishedTotal = "outbox_published_total"
	wakeupsTotal   = "outbox_wakeups_total{"
)

func (c counters) published() int { return c[publishedTotal] }

// wakeups returns the number of wake-ups for each reason.
func (c counters) wakeups() map[string]int {
	by := map[string]int{}
	for series, n := range c {
		if labels, ok := strings.CutPrefix(series, wakeupsTotal); ok {
			by[strings.TrimSuffix(strings.TrimPrefix(labels, `reason="`), `"}`)] = n
		}
	}
	return by
}

func (c counters) allWakeups() int {
	sum := 0
	for _, n := range c.wakeups() {
		sum += n
	}
	return sum
}
