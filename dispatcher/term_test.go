package dispatcher

import (
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

func TestStandbyClaimsNothingUntilTheOwnerStops(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	owner := o.start()
	o.awaitLog("this relay owns the outbox")
	standby := o.start()
	o.awaitLog("standing by")
	o.insert(100, "first")
	o.awaitFinished()
	owner.stop()
	if n := value(owner.opts.Metrics.Published); n != 100 {
		t.Errorf("the owner has published %v of 100 events", n)
	}
	o.insertSilently(1, "second")
	o.insert(1, "second")
	o.awaitFinished()
	if value(owner.opts.Metrics.Owner) != 0 || value(standby.opts.Metrics.Owner) != 1 {
		t.Error("the metrics do not show the new owner")
	}
}

func TestSilentOwnerIsReplaced(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	o.exec("insert into outbox.owner (term, instance) values (1, 'dead'); select setval('outbox.heartbeat', 1e14::bigint)")
	o.insert(30, "claimed", "term", "1", "attempts", "1", "status", "'PUBLISHING'", "claim_expires_at", "now() + interval '1 day'",
		"takeovers", "case n when 7 then 4 else 0 end")
	o.start(func(s *settings) { s.ScanInterval = 300 * time.Millisecond })
	o.await(29, "status = 'PUBLISHED' and attempts = 1 and timeline is null")
	o.await(1, "status = 'DEAD' and sequence = 7 and timeline->0->>'outcome' = 'taken_over'")
	if sent := o.broker.sequences(""); slices.Contains(sent, 7) {
		t.Errorf("sent %v, including the event that has killed five relays", sent)
	}

	// If an operator makes it PENDING by hand, its takeovers no longer count.
	o.exec("update outbox.events set status = 'PENDING' where sequence = 7")
	o.await(1, "sequence = 7 and status in ('PUBLISHED', 'DEAD')")
	if o.count("status = 'DEAD'") > 0 {
		t.Error("the event is DEAD again")
	}
}

func TestStopHandsBackUnconfirmedEvents(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	o.broker.delayType(t.Context(), "slow")
	o.insert(5, "slow")
	o.insert(5, "slow", "ordering_key", "'a'")
	r := o.start(func(s *settings) { s.Grace = 12 * time.Second })
	o.awaitSent(6, "slow")
	if unmarked, n := r.stop(), o.count("status = 'PENDING' and attempts = 0"); unmarked != 0 || n != 10 {
		t.Errorf("%d events are PENDING, and %d not marked; want 10 and 0", n, unmarked)
	}
	o.broker.answerType("slow", acked)
	o.start()
	o.awaitFinished()
}

func TestStopCountsUnmarkedEvents(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	confirm := o.broker.delayType(t.Context(), "slow")
	o.insert(5, "slow")
	r := o.start(func(s *settings) { s.Grace = time.Second })
	o.awaitSent(5, "slow")
	o.connect("begin", "lock outbox.events")
	confirm()
	if unmarked := r.stop(); unmarked != 5 {
		t.Errorf("%d events are not marked, want 5", unmarked)
	}
}

func TestOwnerWithoutRabbitMQGivesUp(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	r := o.start()
	r.awaitIdle(t)
	reconnect := o.broker.disconnect()
	o.insert(1, "new")
	o.awaitLog("this relay has given up the outbox")
	if n := o.count("claimed_at is not null"); n > 0 {
		t.Error("an event was claimed without RabbitMQ")
	}
	reconnect()
	o.awaitFinished()
}

func TestMarksOutlastAnOutageOfTheDatabase(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	confirm := o.broker.delayType(t.Context(), "slow")
	o.insert(5, "slow")
	r := o.start()
	o.awaitSent(5, "slow")
	end := o.refuse("true", "raise sqlstate '53100'") // the disk is full
	confirm()
	stacktest.Eventually(t, "the relay reports the outage", func() bool { return r.DatabaseError() != nil })
	end()
	o.awaitFinished()
	stacktest.Eventually(t, "the relay reports its end", func() bool { return r.DatabaseError() == nil })
	if sent := o.broker.sequences(""); len(sent) != 5 {
		t.Errorf("sent %v", sent)
	}
}

func TestRestartedSequenceNeedsNoScan(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	o.insert(100, "old")
	o.start()
	o.awaitFinished()
	o.exec("truncate outbox.events restart identity")
	o.insert(3, "new")
	o.awaitFinished()
}

func TestOutageIsLoggedOnceAMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		o := outage{log: slog.New(slog.NewTextHandler(&log, nil))}
		for began := time.Now(); time.Since(began) < 570*time.Second; {
			failedAt := time.Now()
			if o.wait(t.Context(), errors.New("refused")); time.Since(failedAt) >= time.Second || o.err() == nil {
				t.Fatalf("waited %s with the error %v", time.Since(failedAt), o.err())
			}
		}
		o.end()
		o.end()
		for message, want := range map[string]int{`"waiting for the database"`: 1, `"still waiting for`: 9, `"database works again" down_for=9m30`: 1} {
			if n := strings.Count(log.String(), message); n != want || o.err() != nil {
				t.Errorf("%s: %d times, want %d, in\n%s", message, n, want, log.String())
			}
		}
	})
}
