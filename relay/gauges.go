package relay

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/periodic"
	"github.com/outbox-relay/outbox-relay/internal/throttle"
	"github.com/outbox-relay/outbox-relay/scanner"
)

const (
	// gaugesMaxAge is the time for which the result of a query is reused, so that frequent scrapes do not cause frequent queries.
	gaugesMaxAge = 5 * time.Second
	// gaugesTimeout is the timeout of the query. It is short because a scrape gets no metrics at all until the query ends.
	gaugesTimeout = 2 * time.Second
)

var errNotChecked = errors.New("the relay has not checked the schema yet")

// registerGauges adds the metrics that are read at each scrape: the number of events in the table, and the state of the connections.
func (o *outbox) registerGauges(reads *pacer) {
	readGauges := func(ctx context.Context) (scanner.Gauges, error) {
		if !o.isChecked.Load() {
			return scanner.Gauges{}, errNotChecked
		}
		return o.scanner.ReadGauges(ctx)
	}
	table := newGaugeCollector(readGauges, o.config.componentLogger("http"))
	if o.config.hasManyOutboxes() {
		o.jobs = append(o.jobs, table.readInBackground(reads))
	}
	o.metrics.MustRegister(table)
	addGauge := func(name, help string, value func() float64) {
		o.metrics.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, value))
	}
	addBoolGauge := func(name, help string, value func() bool) { o.metrics.MustRegister(newBoolGauge(name, help, value)) }
	addGauge("outbox_scan_interval_seconds", "The current --scan-interval.", func() float64 { return o.dispatcher.ScanInterval().Seconds() })
	addBoolGauge("outbox_broker_connected", "1 while connected to RabbitMQ.", func() bool { return o.entry.publisher.State().Connected })
	addBoolGauge("outbox_broker_blocked", "1 while RabbitMQ blocks publishers.", func() bool { return o.entry.publisher.State().Blocked })
	if o.db.listener != nil {
		addBoolGauge("outbox_listener_connected", "1 while notifications arrive on the LISTEN connection.", o.db.listener.Connected)
		addGauge("outbox_listener_echo_seconds", "Time that the relay's last test notification to itself took. 0 if none has arrived.",
			func() float64 {
				echo, _ := o.db.listener.RoundTrip()
				return echo.Seconds()
			})
	}
}

func newBoolGauge(name, help string, value func() bool) prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, func() float64 {
		if value() {
			return 1
		}
		return 0
	})
}

// gaugeCollector is a Prometheus collector that queries the table of events at each scrape. It returns no metrics if the query fails.
type gaugeCollector struct {
	readGauges func(context.Context) (scanner.Gauges, error)
	log        *slog.Logger

	events, oldestPending, oldestBulk, oldestPause, oldestTransaction, heldKeys *prometheus.Desc

	scraped chan struct{}                  // receives a value after a scrape; nil if a scrape waits for the query
	latest  atomic.Pointer[scanner.Gauges] // result of the last query; nil if it failed

	mu         sync.Mutex // held during a query
	queriedAt  time.Time  // when the last query ended
	failureLog throttle.Throttle
}

// newGaugeCollector returns a collector that queries the table with readGauges.
func newGaugeCollector(readGauges func(context.Context) (scanner.Gauges, error), log *slog.Logger) *gaugeCollector {
	return &gaugeCollector{
		readGauges: readGauges, log: log,
		events: prometheus.NewDesc("outbox_events", "Number of events in the table, by status. PUBLISHED is PostgreSQL's estimate, and so "+
			"is PENDING above fifty thousand.", []string{"status"}, nil),
		oldestPending: prometheus.NewDesc("outbox_oldest_pending_age_seconds",
			"Age of the oldest event that is due but not PUBLISHED, or that RabbitMQ did not accept. Paused and bulk events are left out. "+
				"0 if there is none.", nil, nil),
		oldestBulk: prometheus.NewDesc("outbox_oldest_bulk_age_seconds",
			"Time for which the oldest event has waited that gives way to live ones. 0 if there is none.", nil, nil),
		oldestPause: prometheus.NewDesc("outbox_oldest_pause_age_seconds", "Age of the oldest pause. 0 if nothing is paused.", nil, nil),
		oldestTransaction: prometheus.NewDesc("outbox_oldest_transaction_age_seconds",
			"Age of the oldest open transaction in the database. Vacuum can't remove rows that were deleted after it began. Transactions of "+
				"other roles are included only if the relay's role has pg_read_all_stats.", nil, nil),
		heldKeys: prometheus.NewDesc("outbox_held_keys",
			"Number of ordering keys whose events wait for a DEAD event.", nil, nil),
	}
}

// Describe implements prometheus.Collector.
func (g *gaugeCollector) Describe(ch chan<- *prometheus.Desc) {
	ch <- g.events
	ch <- g.oldestPending
	ch <- g.oldestBulk
	ch <- g.oldestPause
	ch <- g.oldestTransaction
	ch <- g.heldKeys
}

// Collect implements prometheus.Collector. Concurrent scrapes share one query.
func (g *gaugeCollector) Collect(ch chan<- prometheus.Metric) {
	if g.scraped == nil {
		g.refresh(context.Background())
	}
	select {
	case g.scraped <- struct{}{}:
	default:
	}
	values := g.latest.Load()
	if values == nil {
		return
	}
	for _, s := range event.Statuses {
		ch <- prometheus.MustNewConstMetric(g.events, prometheus.GaugeValue, float64(values.Events[s]), string(s))
	}
	ch <- prometheus.MustNewConstMetric(g.oldestPending, prometheus.GaugeValue, orZero(values.OldestPendingAgeSeconds))
	ch <- prometheus.MustNewConstMetric(g.oldestBulk, prometheus.GaugeValue, orZero(values.OldestBulkAgeSeconds))
	ch <- prometheus.MustNewConstMetric(g.oldestPause, prometheus.GaugeValue, orZero(values.OldestPauseAgeSeconds))
	ch <- prometheus.MustNewConstMetric(g.oldestTransaction, prometheus.GaugeValue, orZero(values.OldestTransactionAgeSeconds))
	ch <- prometheus.MustNewConstMetric(g.heldKeys, prometheus.GaugeValue, float64(values.KeysHeldByDead))
}

// readInBackground makes each scrape return the values that were read after the previous one, and returns the job that reads them. So a
// scrape neither waits for the slowest of many outboxes, nor takes all connections.
func (g *gaugeCollector) readInBackground(reads *pacer) periodic.Job {
	g.scraped = make(chan struct{}, 1)
	return periodic.Job{Run: func(ctx context.Context) time.Duration {
		select {
		case <-ctx.Done():
		case <-g.scraped:
			reads.wait(ctx)
			g.refresh(ctx)
		}
		return 0
	}}
}

// refresh runs the query, unless its last result is younger than gaugesMaxAge.
func (g *gaugeCollector) refresh(ctx context.Context) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if time.Since(g.queriedAt) < gaugesMaxAge {
		return
	}
	queryCtx, cancel := context.WithTimeout(ctx, gaugesTimeout)
	defer cancel()
	values, err := g.readGauges(queryCtx)
	if errors.Is(err, errNotChecked) {
		return
	}
	if g.queriedAt = time.Now(); err == nil {
		g.latest.Store(&values)
		return
	}
	g.latest.Store(nil)
	if ctx.Err() == nil && g.failureLog.Allow() {
		g.log.Warn("metrics lack the number of events and the age of the oldest", "error", err)
	}
}

func orZero(v *float64) float64 {
	if v == nil {
		return 0
	}
	return *v
}
