// Package stats counts the events that a relay has published in the last 24 hours, and measures their lag in the last hour. The lag of an
// event is the time from when it could first be sent until RabbitMQ confirmed it. `outbox-relay status` and the operations page show the result.
package stats

import (
	"crypto/rand"
	"sync"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
)

// maxHourAge is the time after its beginning for which an hour counts. So the counts cover at least the last 24 hours.
const maxHourAge = 25 * time.Hour

// Stats counts events for the last 24 hours, and for each minute of the last hour. Any goroutine may call its methods.
type Stats struct {
	run string // see event.Report

	mu                sync.Mutex
	hours             []*counts // counts of each hour, the oldest first; the last element is the current hour
	history           history   // counts of each minute of the last hour
	notificationsFail bool      // whether a notification was lost, and none has arrived since
}

// counts are the counts of one hour.
type counts struct {
	began               time.Time
	missedNotifications int64            // number of events that a scan found because their notification was lost
	published           map[string]int64 // number of events, by the reason for polling the table, such as notify
}

// New returns a Stats without events.
func New() *Stats { return &Stats{run: rand.Text(), hours: []*counts{newCounts(time.Now())}} }

func newCounts(began time.Time) *counts {
	return &counts{began: began, published: map[string]int64{}}
}

// AddPublished counts events that were published now. lags contains the lag of each event. reason is why the relay polled the table when it
// found the events, such as notify or scan.
func (s *Stats) AddPublished(reason string, lags []time.Duration) {
	if len(lags) == 0 {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	s.currentHour(now).published[reason] += int64(len(lags))
	s.history.addPublished(now, lags)
}

// AddFailure counts an attempt that has failed now.
func (s *Stats) AddFailure() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.history.at(time.Now()).Failures++
}

// AddBacklog records the number of events that wait to be published now.
func (s *Stats) AddBacklog(events int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.history.at(time.Now()).Backlog = events
}

// AddMissedNotifications counts events that a scan found because their notification was lost. It reports whether these are the first
// since a notification last arrived, or since the start.
func (s *Stats) AddMissedNotifications(events int) (isFirst bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.currentHour(time.Now()).missedNotifications += int64(events)
	isFirst = !s.notificationsFail
	s.notificationsFail = true
	return isFirst
}

// AddNotification records that a notification has arrived, and reports whether it is the first after a missed one.
func (s *Stats) AddNotification() (isFirst bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	isFirst = s.notificationsFail
	s.notificationsFail = false
	return isFirst
}

// currentHour returns the counts of the current hour. It begins a new hour if the last one is over, and deletes those that are more than a
// day old.
func (s *Stats) currentHour(now time.Time) *counts {
	if now.Sub(s.hours[len(s.hours)-1].began) >= time.Hour {
		s.hours = append(s.hours, newCounts(now))
	}
	for now.Sub(s.hours[0].began) > maxHourAge {
		s.hours = s.hours[1:]
	}
	return s.hours[len(s.hours)-1]
}

// AddToReport adds the counts of the last 24 hours to a report.
func (s *Stats) AddToReport(report *event.Report) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	s.currentHour(now) // deletes old hours
	report.Run = s.run
	report.PeriodSeconds = now.Sub(s.hours[0].began).Seconds()
	report.FoundByReason = map[string]int64{}
	for _, hour := range s.hours {
		sum := event.HourStats{
			AgeSeconds: now.Sub(hour.began).Seconds(), FoundByScan: hour.published["scan"], MissedNotifications: hour.missedNotifications,
		}
		for reason, events := range hour.published {
			sum.Published += events
			report.FoundByReason[reason] += events
		}
		report.Events += sum.Published
		report.MissedNotifications += sum.MissedNotifications
		report.Hours = append(report.Hours, sum)
	}
	report.NotificationsFail = report.MissedNotifications > 0 && s.notificationsFail
	report.History = s.history.lastHour(now)
}
