package scanner

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/event"
)

// occupyAll keeps as many connections in use as a kind can get, until the test ends.
func occupyAll(t *testing.T, p *pool, k kind) {
	mayTake := func() bool {
		p.mu.Lock()
		defer p.mu.Unlock()
		return p.mayTake(k, len(slices.DeleteFunc(slices.Clone(p.slots), (*slot).isTaken)))
	}
	for mayTake() {
		s, err := p.take(t.Context(), slotRequest{kind: k})
		check(t, err)
		t.Cleanup(func() { p.release(s) })
	}
}

// Each outbox runs statements of each kind without a pause. The shorter statements wait for their homes, and the longer
// ones are slow, so that they run anywhere.
func TestNoKindOfStatementStarvesAnother(t *testing.T) {
	const rounds = 500 // how many statements each connection has time for
	for _, outboxes := range []int{1, fewOutboxes, fewOutboxes + 1, 200} {
		for _, took := range []time.Duration{25 * time.Millisecond, 150 * time.Millisecond} {
			t.Run(fmt.Sprintf("%d outboxes, %s", outboxes, took), func(t *testing.T) {
				withFakeClock(t, func(t *testing.T, p *pool) {
					ctx, cancel := context.WithTimeout(t.Context(), rounds*took)
					defer cancel()
					var served [numKinds]atomic.Int64
					var running sync.WaitGroup
					for i := range outboxes {
						s := &Scanner{db: &Database{pool: p}, opts: Options{Schema: fmt.Sprint("tenant_", i)}}
						for k := range numKinds {
							running.Go(func() {
								n := repeatStatement(ctx, s, k, took)
								if served[k].Add(n); n == 0 {
									t.Errorf("outbox %d could run no statement of kind %d", i, k)
								}
							})
						}
					}
					running.Wait()
					for k := range numKinds {
						if n, want := served[k].Load(), int64(min(shares[k], outboxes)*rounds/2); n < want*9/10 {
							t.Errorf("kind %d has run %d statements, want about %d or more", k, n, want)
						}
					}
				})
			})
		}
	}
}

// repeatStatement holds a slot for the given time, again and again until ctx is done. It returns how often it got one.
func repeatStatement(ctx context.Context, s *Scanner, k kind, took time.Duration) (n int64) {
	for ; ctx.Err() == nil; n++ {
		slot, err := s.db.pool.take(ctx, s.slotRequest(k))
		if err != nil {
			break
		}
		time.Sleep(took)
		s.db.pool.release(slot)
	}
	return n
}

// For example, slow claims of other outboxes must not stop the heartbeats, or a healthy owner would be replaced.
func TestSlowStatementsOfOneKindStopNoOtherKind(t *testing.T) {
	t.Parallel()
	ctx, o := t.Context(), newTable(t).own()
	term := o.request.Term
	statements := []struct {
		kind kind
		run  func() error
	}{
		{kindEvents, func() error { _, err := o.Claim(ctx, new(Frontier), &o.request); return err }},
		{kindEvents, func() error { _, err := o.Mark(ctx, term, []*Mark{{Status: event.Published}}); return err }},
		{kindHeartbeat, func() error { return o.Heartbeat(ctx, term, time.Second) }},
		{kindHeartbeat, func() error { _, err := o.ReadOwner(ctx); return err }},
		{kindHeartbeat, func() error { return o.db.UseForOutbox(ctx, func(*pgx.Conn) error { return nil }) }},
		{kindDatabase, func() error { return o.db.Use(ctx, func(*pgx.Conn) error { return nil }) }},
		{kindScan, func() error { _, err := o.Scan(ctx, &o.request.CommonArgs); return err }},
		{kindPrune, func() error { _, _, err := o.Prune(ctx); return err }},
		{kindMonitoring, func() error { _, err := o.ReadGauges(ctx); return err }},
		{kindMonitoring, func() error { _, err := o.SaveReport(ctx, event.Report{}); return err }},
	}
	for slow := range numKinds {
		t.Run(fmt.Sprint("kind ", slow), func(t *testing.T) {
			occupyAll(t, o.db.pool, slow)
			for _, statement := range statements {
				if statement.kind != slow {
					check(t, statement.run())
				}
			}
		})
	}
}
