package dispatcher

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/chans"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	"github.com/outbox-relay/outbox-relay/scanner"
)

// simulation is an outbox whose table, broker, listener and clock are all fakes. Its time passes only while all goroutines wait, so tests
// can assert times exactly, on any machine, and time.Sleep costs nothing.
type simulation struct {
	t     *testing.T
	table fakeTable
	log   stacktest.Buffer
	listeners
}

// simulate runs a test in a simulation.
func simulate(t *testing.T, test func(*simulation)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := &simulation{t: t, table: fakeTable{byID: map[uuid.UUID]*fakeRow{}}}
		t.Cleanup(func() {
			if log := s.log.String(); t.Failed() {
				t.Logf("the end of the log:\n%s", log[max(len(log)-3000, 0):])
			}
		})
		test(s)
	})
}

// simulatedRelay is a Dispatcher that runs in a simulation.
type simulatedRelay struct {
	*Dispatcher
	session  *fakeSession
	broker   *fakeBroker
	listener *fakeListener
	stop     func()
}

// start starts a relay, and waits until it is idle. Its settings are those of defaultOptions.
func (s *simulation) start(name string, changes ...func(*settings)) *simulatedRelay {
	r := &simulatedRelay{
		session:  &fakeSession{fakeTable: &s.table, instance: name, statements: map[string]int{}},
		broker:   newFakeBroker(),
		listener: s.newListener(),
	}
	config := settings{Options: defaultOptions(&s.log), listener: r.listener}
	config.Logger = config.Logger.With("relay", name)
	for _, change := range changes {
		change(&config)
	}
	r.session.lookDelay = config.lookDelay
	r.Dispatcher = New(config.Options, r.session, r.broker, config.listener)
	ctx, cancel := context.WithCancel(s.t.Context())
	var running sync.WaitGroup
	running.Go(func() { r.Run(ctx) })
	r.stop = func() {
		cancel()
		running.Wait()
	}
	s.t.Cleanup(r.stop)
	time.Sleep(3 * time.Second)
	return r
}

func scanEvery(interval time.Duration) func(*settings) {
	return func(s *settings) { s.ScanInterval = interval }
}

func withoutListener(s *settings) { s.listener = nil }

// insertWaiting adds n events that wait for something, and sends no notification. dueIn matters only in a lane.
func (s *simulation) insertWaiting(n int, eventType string, waitsFor scanner.WaitsFor, dueIn time.Duration) {
	s.table.mu.Lock()
	defer s.table.mu.Unlock()
	for range n {
		e := event.Event{ID: uuid.New(), Sequence: int64(len(s.table.rows) + 1), Type: eventType, Attempt: 1}
		row := &fakeRow{Event: e, waitsFor: waitsFor, dueAt: time.Now().Add(dueIn)}
		s.table.rows = append(s.table.rows, row)
		s.table.byID[e.ID] = row
	}
}

func (s *simulation) insertSilently(n int, eventType string) {
	s.insertWaiting(n, eventType, scanner.ForRelay, 0)
}

func (s *simulation) insert(n int, eventType string) {
	s.insertSilently(n, eventType)
	s.notifyAsWriter()
}

func (s *simulation) notifyAsWriter() {
	s.notify(func(l *fakeListener) { chans.Signal(l.notified) })
}

// trickle inserts one event after each pause, for a duration.
func (s *simulation) trickle(eventType string, pause, duration time.Duration) {
	for range duration / pause {
		s.insert(1, eventType)
		time.Sleep(pause)
	}
}

// count returns the number of events that meet a condition.
func (s *simulation) count(meets func(*fakeRow) bool) (n int) {
	s.table.mu.Lock()
	defer s.table.mu.Unlock()
	for _, row := range s.table.rows {
		if meets(row) {
			n++
		}
	}
	return n
}

func isUnpublished(row *fakeRow) bool { return row.waitsFor != scanner.ForNothing }

// wantPublishedAfter lets time pass, and fails the test unless all events are published then.
func (s *simulation) wantPublishedAfter(d time.Duration) {
	s.t.Helper()
	time.Sleep(d)
	if n := s.count(isUnpublished); n > 0 {
		s.t.Fatalf("%d events are not published after %s", n, d)
	}
}

// wantOwners fails the test unless exactly these relays have owned the outbox, in this order.
func (s *simulation) wantOwners(names ...string) {
	s.t.Helper()
	s.table.mu.Lock()
	defer s.table.mu.Unlock()
	if !slices.Equal(s.table.owners, names) {
		s.t.Fatalf("the owners were %q, want %q", s.table.owners, names)
	}
}

// lines returns the lines of the log that contain a text.
func (s *simulation) lines(text string) []string { return linesWith(s.log.String(), text) }

func linesWith(log, text string) []string {
	return slices.DeleteFunc(slices.Collect(strings.Lines(log)), func(line string) bool { return !strings.Contains(line, text) })
}

// statementsDuring calls during, and returns how often the relay has begun each statement meanwhile.
func (r *simulatedRelay) statementsDuring(during func()) map[string]int {
	r.session.mu.Lock()
	clear(r.session.statements)
	r.session.mu.Unlock()
	during()
	r.session.mu.Lock()
	defer r.session.mu.Unlock()
	return maps.Clone(r.session.statements)
}

func (r *simulatedRelay) savedReport() event.Report {
	r.session.mu.Lock()
	defer r.session.mu.Unlock()
	return r.session.report
}

// setFault applies a fault to the statements that the relay begins from now on. nil means none.
func (r *simulatedRelay) setFault(fault faultFunc) {
	r.session.mu.Lock()
	defer r.session.mu.Unlock()
	r.session.fault = fault
}

// failing returns a fault that makes the named statements fail, or all if there is no name.
func failing(names ...string) faultFunc {
	return func(_ context.Context, statement string) error {
		if len(names) == 0 || slices.Contains(names, statement) {
			return errors.New("permission denied")
		}
		return nil
	}
}

// slow returns a fault that delays the named statements, or all if there is no name.
func slow(delay time.Duration, names ...string) faultFunc {
	return func(ctx context.Context, statement string) error {
		if len(names) == 0 || slices.Contains(names, statement) {
			chans.Sleep(ctx, delay, nil)
		}
		return nil
	}
}

// frozenUntil returns a fault that delays all statements until a time.
func frozenUntil(thawAt time.Time) faultFunc {
	return func(ctx context.Context, _ string) error {
		chans.Sleep(ctx, time.Until(thawAt), nil)
		return nil
	}
}
