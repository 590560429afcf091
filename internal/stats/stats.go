// Package stats counts the events that a relay has published in the last 24 hours, and measures their lag. The lag of an event is the time
// from when it could first be sent until RabbitMQ confirmed it. There are separate counts for each reason why the relay polled the table,
// such as a notification or a regular scan. `outbox-relay status` and the operations page show the result.
package stats

import (
	"sync"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
)

// maxHours is the number of past hours that Stats covers, in addition to the current hour.
const maxHours = 24

// Stats counts events for the last 24 hours, and for each minute of the last hour. Any goroutine may call its methods.
type Stats struct {
	mu         sync.Mutex
	hours      []*counts // counts of each hour, the oldest first; the last element is the current hour
	history    history   // counts of each minute of the last hour
	missedAt   time.Time // when a scan last found an event whose notification was lost
	notifiedAt time.Time // when the relay last published an event because of a notification
}

// counts are the counts for a period of time, such as an hour.
type counts struct {
	began               time.Time                // when the period began
	missedNotifications int64                    // number of events that a scan found because their notification was lost
	lagsByReason        map[string]*lagHistogram // lags of the published events; the keys are reasons for polling the table, such as notify
}

// New returns a Stats without events.
func New() *Stats { return &Stats{hours: []*counts{newCounts(time.Now())}} }

func newCounts(began time.Time) *counts {
	return &counts{began: began, lagsByReason: map[string]*lagHistogram{}}
}

// AddPublished counts events that were published now. lags contains the lag of each event. reason is why the relay polled the table when it
// found the events, such as notify or scan. notified is true if the reason was a notification.
func (s *Stats) AddPublished(reason string, notified bool, lags []time.Duration) {
	if len(lags) == 0 {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	if notified {
		s.notifiedAt = now
	}
	histogram, minute := s.currentHour(now).lagsOf(reason), s.history.at(now)
	for _, lag := range lags {
		histogram.add(lag)
		minute.add(lag)
	}
}

// AddMissedNotifications counts events that a scan found because their notification was lost.
func (s *Stats) AddMissedNotifications(events int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.missedAt = time.Now()
	s.currentHour(s.missedAt).missedNotifications += int64(events)
}

// currentHour returns the counts of the current hour. It begins a new hour if the last one is over, and deletes those that are more than a
// day old.
func (s *Stats) currentHour(now time.Time) *counts {
	if now.Sub(s.hours[len(s.hours)-1].began) >= time.Hour {
		s.hours = append(s.hours, newCounts(now))
	}
	for now.Sub(s.hours[0].began) > (maxHours+1)*time.Hour {
		s.hours = s.hours[1:]
	}
	return s.hours[len(s.hours)-1]
}

// AddToReport adds the counts of the last 24 hours to a report, and advice about --scan-interval. The report must already contain Wake and
// ScanIntervalSeconds, because the advice depends on them.
func (s *Stats) AddToReport(report *event.Report) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	s.currentHour(now) // deletes old hours
	total := newCounts(s.hours[0].began)
	for _, hour := range s.hours {
		total.merge(hour)
	}
	report.PeriodSeconds, report.MissedNotifications = now.Sub(total.began).Seconds(), total.missedNotifications
	report.NotificationsFail = total.missedNotifications > 0 && s.missedAt.After(s.notifiedAt)
	report.FoundByReason = map[string]event.LagStats{}
	for reason, h := range total.lagsByReason {
		report.Events += h.events
		report.FoundByReason[reason] = event.LagStats{
			Events: h.events, LagP50Seconds: h.quantile(0.5).Seconds(), LagP99Seconds: h.quantile(0.99).Seconds(),
		}
	}
	report.Advice = adviceFor(report, s.missedAt)
	report.History = s.history.minutes(now)
}

// merge adds the counts of another period.
func (c *counts) merge(other *counts) {
	c.missedNotifications += other.missedNotifications
	for reason, lags := range other.lagsByReason {
		c.lagsOf(reason).merge(lags)
	}
}

// lagsOf returns the histogram of c.lagsByReason for a reason, such as notify. If there is none yet, lagsOf adds an empty one.
func (c *counts) lagsOf(reason string) *lagHistogram {
	h := c.lagsByReason[reason]
	if h == nil {
		h = &lagHistogram{}
		c.lagsByReason[reason] = h
	}
	return h
}
