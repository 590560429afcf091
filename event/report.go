package event

import (
	"time"
)

// Report describes how a relay found the events that it published in the last 24 hours, or since it started. The relay saves it in the
// database, so that other processes, such as `outbox-relay status`, can show it. Some JSON names differ from the names of the fields. They
// must not change, because relays of other versions and scripts read them.
type Report struct {
	PeriodSeconds       float64          `json:"span_seconds"`       // length of the period that the report covers
	Wake                string           `json:"wake"`               // the setting --wake: notify or none
	ListenerConnected   bool             `json:"listener_connected"` // whether the relay receives notifications
	RoundTripSeconds    float64          `json:"echo_seconds"`       // round trip of the last test notification; 0 if none has arrived
	ScanIntervalSeconds float64          `json:"scan_interval_seconds"`
	Events              int64            `json:"events"`
	MissedNotifications int64            `json:"missed_notifications"`      // number of events whose notification was lost
	NotificationsFail   bool             `json:"notifications_are_missing"` // whether a notification was lost, and none has arrived since
	FoundByReason       map[string]int64 `json:"found"`                     // number of events, by the reason for polling the table, such as notify or scan
	// History contains those of the last 60 minutes in which something was counted, the oldest first.
	History []MinuteStats `json:"history"`
	// Hours divides the counts of the period, so that readers can leave out those that have become older than a day. Older relays lack it.
	Hours []HourStats `json:"hours"`
	// Run is a random text that tells the runs of a relay apart, which may have the same name. Older relays lack it.
	Run string `json:"run"`

	// Routing and State are nil in the report of an older relay.
	Routing *Routing    `json:"routing,omitempty"`
	State   *RelayState `json:"state,omitempty"`
}

// HourStats contains the counts of one hour.
type HourStats struct {
	AgeSeconds          float64 `json:"age_seconds"` // time from the beginning of the hour until the report
	Published           int64   `json:"published"`
	FoundByScan         int64   `json:"found_by_scan"`        // number of published events that a scan has found
	MissedNotifications int64   `json:"missed_notifications"` // number of events whose notification was lost
}

// MaxBacklog is the number of events at which relays stop counting the backlog.
const MaxBacklog = 100_000

// MinuteStats summarizes the work of a relay in one minute. The lag of an event is the time from when it could first be sent
// until RabbitMQ confirmed it.
type MinuteStats struct {
	At               time.Time `json:"at"` // when the minute began, by the relay's clock
	Published        int       `json:"published"`
	MedianLagSeconds float64   `json:"median_lag_seconds"` // 0 if no event was published
	MaxLagSeconds    float64   `json:"max_lag_seconds"`
	Failures         int       `json:"failures"` // number of attempts that failed, or that a queue rejected or did not confirm
	Backlog          int       `json:"backlog"`  // number of events that were due or FAILED, at one moment; at most MaxBacklog
}
