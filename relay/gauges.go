package relay

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/chans"
	"github.com/outbox-relay/outbox-relay/internal/throttle"
	"github.com/outbox-relay/outbox-relay/scanner"
	"github.com/outbox-relay/outbox-relay/sql"
)

const (
	// gaugesMaxAge is the time for which the result of a query is reused, so that frequent scrapes do not cause frequent queries.
	gaugesMaxAge = 5 * time.Second
	// consumerGaugesMaxAge is the same for the query on the inbox.
	consumerGaugesMaxAge = 30 * time.Second
	// gaugesTimeout is the timeout of a query that a scrape waits for.
	gaugesTimeout = 2 * time.Second
	// backgroundGaugesTimeout is the timeout of the other queries. It is longer, because they wait for each other if the
	// database is slow, and that is when people need the gauges.
	backgroundGaugesTimeout = 8 * time.Second
)

// gaugeHelp describes the metrics that are read at each scrape.
var gaugeHelp = map[string]string{
	"outbox_ready":                 "1 while the events of the outbox can be relayed.",
	"outbox_scan_interval_seconds": "The current --scan-interval.",
	"outbox_broker_connected":      "1 while connected to RabbitMQ.",
	"outbox_broker_blocked":        "1 while RabbitMQ blocks publishers.",
	"outbox_listener_connected":    "1 while notifications arrive on the LISTEN connection.",
	"outbox_listener_echo_seconds": "Time that the relay's last test notification to itself took. 0 if none has arrived.",
	"outbox_events":                "Number of events in the table, by status. PUBLISHED is an estimate, and so is PENDING above fifty thousand.",
	"outbox_held_keys":             "Number of ordering keys whose events wait for a DEAD event.",

	"outbox_oldest_pause_age_seconds": "Age of the oldest pause. 0 if nothing is paused.",
	"outbox_oldest_bulk_age_seconds":  "Time for which the oldest event has waited that gives way to live ones. 0 if there is none.",
	"outbox_oldest_pending_age_seconds": "Age of the oldest event that is due but not PUBLISHED, or that RabbitMQ did not accept. " +
		"Paused and bulk events are left out. 0 if there is none.",
	"outbox_oldest_transaction_age_seconds": "Age of the oldest open transaction in the database. Vacuum can't remove rows that were " +
		"deleted after it began. Transactions of other roles are included only if the relay's role has pg_read_all_stats.",
	"outbox_consumer_events": "Number of events that a consumer is failing to handle, that wait for another service, " +
		"or that it has given up in the last day; at most 1000. Absent if the relay's role may not read the inbox.",
}

// gauges is the Prometheus collector of these metrics, for all outboxes.
type gauges struct {
	relay        *Relay
	descriptions map[string]*prometheus.Desc
}

func newGauges(r *Relay) *gauges {
	g := &gauges{r, map[string]*prometheus.Desc{}}
	for name, help := range gaugeHelp {
		var labels []string
		switch name {
		case "outbox_events":
			labels = []string{"status"}
		case "outbox_consumer_events":
			labels = []string{"consumer", "state"}
		}
		g.descriptions[name] = prometheus.NewDesc(name, help, g.addLabel(labels, "outbox"), nil)
	}
	return g
}

// addLabel appends the name or the value of the label "outbox", unless the relay has only a single outbox.
func (g *gauges) addLabel(labels []string, label string) []string {
	if g.relay.isSingle {
		return labels
	}
	return append(labels, label)
}

// Describe implements prometheus.Collector.
func (g *gauges) Describe(ch chan<- *prometheus.Desc) {
	for _, description := range g.descriptions {
		ch <- description
	}
}

// Collect implements prometheus.Collector. It waits only for the query on the first outbox. The others are read one after another, for the
// next scrape. So a scrape neither waits for the slowest of many outboxes, nor takes all connections.
func (g *gauges) Collect(ch chan<- prometheus.Metric) {
	var delay time.Duration
	for _, o := range g.relay.sortedOutboxes() {
		add := func(name string, value float64, labels ...string) {
			ch <- prometheus.MustNewConstMetric(g.descriptions[name], prometheus.GaugeValue, value, g.addLabel(labels, o.name)...)
		}
		s, broker := o.state(), o.broker.State()
		add("outbox_ready", toFloat(s.Health.Ready))
		if sql.IsPattern(o.schema) || isSchemaError(s.problem) {
			continue
		}
		add("outbox_scan_interval_seconds", s.scanInterval.Seconds())
		add("outbox_broker_connected", toFloat(broker.Connected))
		add("outbox_broker_blocked", toFloat(broker.Blocked))
		if listener := o.entry.db.listener; listener != nil {
			echo, isConnected := listener.RoundTrip()
			add("outbox_listener_connected", toFloat(isConnected))
			add("outbox_listener_echo_seconds", echo.Seconds())
		}
		if s.table == nil {
			continue
		}
		s.table.request(delay)
		delay += staggerInterval
		if values := s.table.latest.Load(); values != nil {
			for _, status := range event.Statuses {
				add("outbox_events", float64(values.Events[status]), string(status))
			}
			add("outbox_held_keys", float64(values.KeysHeldByDead))
			add("outbox_oldest_pause_age_seconds", float64(values.OldestPauseAgeSeconds))
			add("outbox_oldest_bulk_age_seconds", float64(values.OldestBulkAgeSeconds))
			add("outbox_oldest_pending_age_seconds", float64(values.OldestPendingAgeSeconds))
			add("outbox_oldest_transaction_age_seconds", float64(values.OldestTransactionAgeSeconds))
			for labels, events := range s.table.consumerEvents() {
				add("outbox_consumer_events", events, labels.consumer, labels.state)
			}
		}
	}
}

// tableGauges reads the gauges that need a query on an outbox.
type tableGauges struct {
	table    *scanner.Scanner
	log      *slog.Logger
	requests chan time.Duration             // the delay of the next query
	latest   atomic.Pointer[scanner.Gauges] // result of the last query; nil if it failed

	mu         sync.Mutex // held during a query
	queriedAt  time.Time  // when the last query ended
	failureLog throttle.Throttle

	// The same for the query on the inbox, which can fail by itself.
	latestConsumers     atomic.Pointer[[]scanner.ConsumerGauge]
	consumersQueriedAt  time.Time
	consumersFailureLog throttle.Throttle
}

func newTableGauges(table *scanner.Scanner, log *slog.Logger) *tableGauges {
	return &tableGauges{table: table, log: log.With("component", "http"), requests: make(chan time.Duration, 1)}
}

// request has the gauges read after a delay. If that is 0, request reads them itself.
func (t *tableGauges) request(delay time.Duration) {
	if delay == 0 {
		t.read(context.Background(), gaugesTimeout)
		return
	}
	select {
	case t.requests <- delay:
	default:
	}
}

// readOnRequest reads the gauges for each request with a delay, until ctx is done.
func (t *tableGauges) readOnRequest(ctx context.Context) {
	for ctx.Err() == nil {
		select {
		case <-ctx.Done():
		case delay := <-t.requests:
			chans.Sleep(ctx, delay, nil)
			t.read(ctx, backgroundGaugesTimeout)
		}
	}
}

// read runs the query, unless its last result is younger than gaugesMaxAge.
func (t *tableGauges) read(ctx context.Context, timeout time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if time.Since(t.queriedAt) < gaugesMaxAge {
		return
	}
	queryCtx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	values, err := t.table.ReadGauges(queryCtx)
	if t.queriedAt = time.Now(); err != nil {
		t.latest.Store(nil)
		if ctx.Err() == nil && t.failureLog.AllowError(err) {
			t.log.Warn("metrics lack the number of events and the age of the oldest", "error", err)
		}
		return
	}
	t.latest.Store(&values)
	if _, hasFailed := t.failureLog.Reset(); hasFailed {
		t.log.Info("metrics are complete again")
	}
	if time.Since(t.consumersQueriedAt) < consumerGaugesMaxAge {
		return
	}
	consumers, err := t.table.ReadConsumerGauges(queryCtx)
	t.consumersQueriedAt = time.Now()
	t.latestConsumers.Store(&consumers)
	if err == nil {
		t.consumersFailureLog.Reset()
	} else if ctx.Err() == nil && t.consumersFailureLog.AllowError(err) {
		t.log.Warn("metrics lack the failures of consumers", "error", err)
	}
}

// consumerLabels are the labels of outbox_consumer_events.
type consumerLabels struct{ consumer, state string }

// consumerEvents returns the values of outbox_consumer_events. It adds up consumers whose shortened names are equal,
// because the whole scrape would fail if two series had the same labels, or a label was not UTF-8.
func (t *tableGauges) consumerEvents() map[consumerLabels]float64 {
	events := map[consumerLabels]float64{}
	if latest := t.latestConsumers.Load(); latest != nil {
		for _, g := range *latest {
			events[consumerLabels{strings.ToValidUTF8(g.Consumer, "?"), g.State}] += float64(g.Events)
		}
	}
	return events
}

func toFloat(value bool) float64 {
	if value {
		return 1
	}
	return 0
}
