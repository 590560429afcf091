package dispatch

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outbox-relay/outbox-relay/scanner"
)

// lockedLane is an outbox with so many locked events that a claim takes 50 ms to skip them.
type lockedLane struct {
	*fakes
	dueClaims int
}

func (l *lockedLane) ClaimDue(context.Context, scanner.Lane, bool, scanner.Limit) (scanner.Claim, bool, error) {
	l.dueClaims++
	time.Sleep(50 * time.Millisecond)
	return scanner.Claim{}, false, nil
}

func TestLockedEventsTakeATenthOfTheTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		outbox := &lockedLane{fakes: &fakes{ready: opened(), bulk: 1}}
		table := outbox.table()
		table.Outbox = outbox
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		New(Options{
			ScanInterval: time.Hour, BatchSize: 10, Lease: time.Minute, Policy: policy, MaxInFlight: 40, MaxInFlightBytes: 1 << 20,
			Logger: slog.New(slog.DiscardHandler), Metrics: newTestMetrics(),
		}, table, outbox, nil).Run(ctx)
		if n := outbox.dueClaims; n < 15 || n > 20 {
			t.Errorf("%d claims in ten seconds, want about 18", n)
		}
	})
}
