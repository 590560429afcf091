package main

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/scanner"

	"github.com/outbox-relay/outbox-relay/lab/kit"
)

// totals are the results of a run.
type totals struct {
	committed, rolledBack int      // events, by the state of their transaction
	ordered               int      // committed events with an ordering key
	relayRepeats          int      // messages that a relay has published again
	takeovers             int      // times that a relay has replaced the owner of an outbox
	unexplainedAt         []string // times of day of the takeovers that no fault explains
	retried               int      // events with more than one attempt to publish them
	mostAttempts          int
	drained               time.Duration // time from the last fault until all events were handled
}

// reconcile waits until all committed events are published and handled, and stops the relays. Then it compares what the writers have
// committed with what the consumers have received, the effects, the table of events, and the dead letters.
func (w *harness) reconcile(ctx context.Context) (s totals, err error) {
	began := time.Now()
	conns := map[*outbox]*pgx.Conn{}
	for _, o := range w.outboxes {
		if conns[o], err = pgx.Connect(ctx, o.databaseURL); err != nil {
			return s, err
		}
		defer func() { _ = conns[o].Close(context.WithoutCancel(ctx)) }()
	}

	drained := func() bool {
		var unfinished int
		unfinished, err = sum(ctx, conns, "select count(*) from events where status not in ('PUBLISHED', 'DEAD')")
		return err != nil || unfinished == 0
	}
	if !kit.WaitFor(ctx, recoveryTimeout, drained) && ctx.Err() == nil {
		w.addFinding("an outbox is not drained %s after the last fault", recoveryTimeout)
	}
	consumed := func() bool {
		var effects int
		effects, err = sum(ctx, conns, "select count(distinct number) from effects")
		return err != nil || w.ledger.unreceived() == 0 && effects >= w.committed()
	}
	if err == nil && !kit.WaitFor(ctx, consumersTimeout, consumed) && ctx.Err() == nil {
		w.addFinding("the queue is not consumed %s after the outbox was drained", consumersTimeout)
	}
	if err != nil || ctx.Err() != nil {
		return s, fmt.Errorf("waiting for the outbox to drain: %w", err)
	}
	s.drained = time.Since(began)
	w.logf("drained")
	for _, o := range w.outboxes[:len(w.databases)] { // one on each server
		w.checkSessions(ctx, conns[o])
	}
	w.checkRelays(ctx)
	w.stoppedAt = time.Now()
	if err := w.relayGroup.stop(); err != nil {
		w.addFinding("%v", err)
	}
	w.checkLogs()
	effects := map[int]int{}
	for o, conn := range conns {
		if err := errors.Join(w.checkTable(ctx, o, conn), addEffects(ctx, conn, effects)); err != nil {
			return s, err
		}
		if err := o.checkDeadLetters(); err != nil {
			w.addFinding("dead letters of the consumers of %s: %v", o.name, err)
		}
	}
	if s.ordered, err = sum(ctx, conns, "select sum(position) from written"); err != nil {
		return s, err
	}
	wrong := w.compare(&s, effects)
	for _, n := range wrong[:min(len(wrong), maxEvidence)] {
		w.logEvidence(ctx, conns[w.ledger.outboxOf(n)], n, w.ledger.events[n])
	}
	return s, nil
}

// sum adds up the results of a query in all outboxes.
func sum(ctx context.Context, conns map[*outbox]*pgx.Conn, query string) (total int, err error) {
	for o, conn := range conns {
		var n int
		if err := conn.QueryRow(ctx, query).Scan(&n); err != nil {
			return 0, fmt.Errorf("%s: %w", o.name, err)
		}
		total += n
	}
	return total, nil
}

func (w *harness) committed() (n int) {
	w.ledger.mu.Lock()
	defer w.ledger.mu.Unlock()
	for i := range w.ledger.events {
		if w.ledger.events[i].state == isCommitted {
			n++
		}
	}
	return n
}

// addEffects adds the number of effects of each event in one outbox to effects, by event number.
func addEffects(ctx context.Context, conn *pgx.Conn, effects map[int]int) error {
	rows, err := conn.Query(ctx, "select number, count(*) from effects group by number")
	if err != nil {
		return fmt.Errorf("reading the effects: %w", err)
	}
	var number, n int
	_, err = pgx.ForEachRow(rows, []any{&number, &n}, func() error {
		effects[number] += n
		return nil
	})
	return err
}

// compare checks all event numbers, and returns those that were lost or invented.
func (w *harness) compare(s *totals, effects map[int]int) (wrong []int) {
	l := w.ledger
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.failed > 0 {
		w.addFinding("consumers have spent %d attempts on outages", l.failed)
	}
	for n := 1; n < len(l.events); n++ {
		e := &l.events[n]
		s.relayRepeats += e.repeats
		s.mostAttempts = max(s.mostAttempts, e.attempt)
		want := 0
		switch e.state {
		case isCommitted:
			s.committed++
			want = 1
		case isRolledBack:
			s.rolledBack++
		default:
			w.addFinding("it is not known whether number %d was committed", n)
		}
		switch {
		case want == 1 && e.deliveries == 0:
			wrong = append(wrong, n)
			w.addFinding("LOST: number %d; %s", n, e.describe())
		case want == 0 && e.deliveries > 0:
			wrong = append(wrong, n)
			w.addFinding("INVENTED: number %d was rolled back; %s", n, e.describe())
		case effects[n] != want:
			w.addFinding("EFFECTS: number %d, %s, has had %d effects", n, e.state, effects[n])
		}
		if e.attempt > 1 {
			s.retried++
			if !w.isExplained(e) {
				w.addFinding("RETRIED: number %d needed attempt %d, and no fault explains it; %s", n, e.attempt, e.describe())
			}
		}
	}
	takeovers := w.readTakeovers()
	w.checkTakeovers(s, takeovers)
	w.checkRepeats(takeovers)
	for _, finding := range l.findings {
		w.addFinding("%s", finding)
	}
	return wrong
}

// checkTable checks that every event is PUBLISHED.
func (w *harness) checkTable(ctx context.Context, o *outbox, conn *pgx.Conn) error {
	rows, err := conn.Query(ctx, `select (to_jsonb(e) - 'payload' || jsonb_build_object('now', now()))::text from events e
		where status <> 'PUBLISHED' order by sequence limit 20`)
	if err != nil {
		return fmt.Errorf("reading the outbox: %w", err)
	}
	var event string
	_, err = pgx.ForEachRow(rows, []any{&event}, func() error {
		w.addFinding("not PUBLISHED in %s: %s", o.name, event)
		return nil
	})
	return err
}

// checkSessions checks that a PostgreSQL server has only sessions of running relays, and that outboxes share them.
func (w *harness) checkSessions(ctx context.Context, conn *pgx.Conn) {
	relays := len(w.relayGroup.findSlots(true))
	most := scanner.MinConns + 1 // the connections of the pool, and the listener
	var sessions string
	quiet := kit.WaitFor(ctx, cleanupTimeout, func() bool {
		var names, largest int
		err := conn.QueryRow(ctx, `select count(*), max(n), string_agg(application_name || ' ' || n, ', ') from (
			select application_name, count(*) as n from pg_stat_activity
			where starts_with(application_name, 'outbox-relay') group by 1) s`).Scan(&names, &largest, &sessions)
		return err == nil && names == relays && largest <= most
	})
	if !quiet {
		w.addFinding("%d relays should have at most %d sessions each, but there are: %s", relays, most, sessions)
	}
}

// checkRelays checks that the relays do not have more goroutines and connections to RabbitMQ than at the beginning. After a
// fault, each outbox of the pattern may keep a connection of its own for an hour.
func (w *harness) checkRelays(ctx context.Context) {
	relays := len(w.relayGroup.findSlots(true))
	var connections string
	var own int // connections of single outboxes of the pattern, whose names end with the name of the outbox
	quiet := kit.WaitFor(ctx, cleanupTimeout, func() (ok bool) {
		list, err := w.servers.Rabbitmqctl(ctx, "--quiet", "list_connections", "client_properties")
		connections = list
		own = strings.Count(list, " "+patternEntry+".")
		return err == nil && strings.Count(list, "connection_name\",\"outbox-relay ")-own == relays*len(w.relayGroup.entries())
	})
	if !quiet {
		w.addFinding("%d relays should have a connection to the broker for each entry, but there are:\n%s", relays, connections)
	}
	for _, b := range w.relayGroup.findSlots(true) {
		m, err := b.relay.Metrics()
		if err != nil {
			w.addFinding("%v", err)
		}
		if inFlight := m.Sum("outbox_in_flight_events"); inFlight != 0 {
			w.addFinding("%s says that %v events are in flight", b.relay.Name, inFlight)
		}
		// Each open AMQP channel has a goroutine. A connection begins with one channel, and may keep six more. A few others come and go.
		// An outbox's own connection has up to 20 in all. An owner has three more than a standby, which adds up
		// if the relay has taken over the quiet outboxes.
		most := w.baseline + 6*len(w.relayGroup.entries()) + 20*own + 10
		most += 3 * max(m.Sum("outbox_owner")-max(w.baselineOwned, w.o.outboxes), 0)
		if goroutines := m.Sum("go_goroutines"); goroutines > most {
			w.addFinding("%s has %v goroutines, a new one %v", b.relay.Name, goroutines, w.baseline)
		}
	}
}

// checkLogs checks that the relays' logs contain no data race, panic or password.
func (w *harness) checkLogs() {
	never := []string{"WARNING: DATA RACE", "panic: ", "fatal error: "}
	urls := []string{w.servers.AMQPURL}
	for _, server := range w.databases {
		urls = append(urls, server.DatabaseURL)
	}
	for _, raw := range urls {
		u, err := url.Parse(raw)
		if err != nil {
			w.addFinding("%v", err)
			continue
		}
		password, _ := u.User.Password()
		never = append(never, password)
	}
	for name, line := range w.logLines() {
		if slices.ContainsFunc(never, func(bad string) bool { return strings.Contains(line, bad) }) {
			w.addFinding("the log of %s contains %.200q", name, line)
		}
	}
}

// logLines returns all lines that relays have logged, each with the name of its relay.
func (w *harness) logLines() iter.Seq2[string, string] {
	return func(yield func(name, line string) bool) {
		logs, _ := filepath.Glob(filepath.Join(w.dir, "relay-*.log"))
		for _, log := range logs {
			text, err := os.ReadFile(log)
			if err != nil {
				w.addFinding("%v", err)
			}
			for line := range strings.SplitSeq(string(text), "\n") {
				if !yield(strings.TrimSuffix(filepath.Base(log), ".log"), line) {
					return
				}
			}
		}
	}
}
