package dispatcher

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/outbox-relay/outbox-relay/event"
)

// Metrics are the Prometheus metrics of an outbox. Their names and labels must not change, because dashboards and alerts use them.
type Metrics struct {
	*Histograms
	Published           prometheus.Counter
	PublishFailures     *prometheus.CounterVec // its label "reason" is an event.Verdict
	Dead                *prometheus.CounterVec // its label "reason" is an event.Verdict or taken_over
	Wakeups             *prometheus.CounterVec // its label "reason" is a Reason
	EventsClaimed       *prometheus.CounterVec // its label "reason" is a Reason
	MissedNotifications prometheus.Counter
	ClaimsLost          prometheus.Counter
	InFlight, Owner     prometheus.Gauge
}

// Histograms are the metrics that all outboxes of a relay share, because they have about 250 series.
type Histograms struct {
	DeliveryLag    *prometheus.HistogramVec // its label "reason" is a Reason
	ConfirmSeconds prometheus.Histogram
	ClaimSeconds   prometheus.Histogram
}

// NewHistograms returns histograms that are registered with reg.
func NewHistograms(reg prometheus.Registerer) *Histograms {
	with := promauto.With(reg)
	opts := func(name, help string, buckets []float64) prometheus.HistogramOpts {
		return prometheus.HistogramOpts{Name: name, Help: help, Buckets: buckets}
	}
	h := &Histograms{
		DeliveryLag: with.NewHistogramVec(opts("outbox_delivery_lag_seconds",
			"Time from when an event could first be sent until its confirm, by the reason of the wake-up that found the event.",
			prometheus.ExponentialBucketsRange(0.0005, 1000, 24)), []string{"reason"}),
		ClaimSeconds: with.NewHistogram(opts("outbox_claim_seconds", "Duration of one claim.", prometheus.ExponentialBucketsRange(0.0001, 10, 16))),
		ConfirmSeconds: with.NewHistogram(opts("outbox_confirm_seconds", "Time from sending a batch until RabbitMQ had answered for all its events.",
			prometheus.ExponentialBucketsRange(0.0001, 60, 18))),
	}
	for _, reason := range reasons {
		h.DeliveryLag.WithLabelValues(string(reason))
	}
	return h
}

// NewMetrics returns metrics that are registered with reg. The counters for all possible label values exist from the start, and begin at 0.
func NewMetrics(reg prometheus.Registerer, histograms *Histograms) *Metrics {
	with := promauto.With(reg)
	counter := func(name, help string) prometheus.Counter {
		return with.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
	}
	byReason := func(name, help string) *prometheus.CounterVec {
		return with.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, []string{"reason"})
	}
	m := &Metrics{
		Histograms:          histograms,
		Published:           counter("outbox_published_total", "Events confirmed by RabbitMQ and marked PUBLISHED."),
		PublishFailures:     byReason("outbox_publish_failures_total", "Events that were not confirmed, by reason."),
		Dead:                byReason("outbox_dead_total", "Events that became DEAD, by reason."),
		Wakeups:             byReason("outbox_wakeups_total", "Wake-ups of the relay, by reason."),
		EventsClaimed:       byReason("outbox_events_claimed_total", "Events claimed and sent, by the reason of the wake-up that found them."),
		MissedNotifications: counter("outbox_missed_notifications_total", "Events that the scan found although a notification should have come."),
		ClaimsLost:          counter("outbox_claims_lost_total", "Events that were taken over or changed by hand before their outcome was saved."),
		InFlight:            with.NewGauge(prometheus.GaugeOpts{Name: "outbox_in_flight_events", Help: "Events that were claimed and whose outcome is not saved yet."}),
		Owner:               with.NewGauge(prometheus.GaugeOpts{Name: "outbox_owner", Help: "1 while this relay owns the outbox, 0 while it stands by."}),
	}
	for _, reason := range reasons {
		if reason == ReasonNotify || reason == ReasonScan || reason == ReasonReconnect { // the others need no wake-up
			m.Wakeups.WithLabelValues(string(reason))
		}
		m.EventsClaimed.WithLabelValues(string(reason))
	}
	for verdict := event.Unsent; verdict <= event.Unsendable; verdict++ {
		if verdict != event.Acked {
			m.PublishFailures.WithLabelValues(verdict.String())
		}
		if verdict > event.Nacked {
			m.Dead.WithLabelValues(verdict.String())
		}
	}
	m.Dead.WithLabelValues(takenOver)
	return m
}

// observeLag records the lag of an event. If the event was traced, traceID is added to the histogram as an exemplar, which links to the
// trace.
func observeLag(histogram prometheus.Observer, lag time.Duration, traceID string) {
	if traceID == "" {
		histogram.Observe(lag.Seconds())
		return
	}
	histogram.(prometheus.ExemplarObserver).ObserveWithExemplar(lag.Seconds(), prometheus.Labels{"trace_id": traceID})
}
