package admin

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/chans"
)

const (
	// handOverTime is how long ReadStatus waits for a standby to take an outbox without an owner, so that a rolling restart is no problem.
	handOverTime = 500 * time.Millisecond
	// MaxReportAge is an age that the report of a working relay never reaches. An idle one saves it once an hour.
	MaxReportAge = 2 * time.Hour
)

// Owner is the one relay that sends the events of an outbox. Other relays stand by.
type Owner struct {
	Name           string    `json:"name"` // as in ConnectedRelay
	Since          time.Time `json:"since"`
	OverdueSeconds float64   `json:"heartbeat_overdue_seconds"` // by how much its heartbeat is overdue; 0 if it is on time
}

// readOwner sets s.Owner, and IsOwner in s.Relays.
func (s *Status) readOwner(ctx context.Context, o *Outbox) error {
	if s.IsHotStandby {
		return nil
	}
	owners, err := query(ctx, o, o.sql.ShowOwner, nil, pgx.RowToAddrOfStructByName[Owner])
	if err == nil && len(owners) == 0 && slices.ContainsFunc(s.Relays, couldTakeOver) && chans.Sleep(ctx, handOverTime, nil) {
		owners, err = query(ctx, o, o.sql.ShowOwner, nil, pgx.RowToAddrOfStructByName[Owner])
	}
	if err != nil {
		return fmt.Errorf("looking for the relay that owns the outbox: %w", err)
	}
	if len(owners) == 0 {
		return nil
	}
	s.Owner = owners[0]
	if err := s.readLostRelays(ctx, o); err != nil {
		return err
	}
	for i := range s.Relays {
		s.Relays[i].IsOwner = s.Relays[i].Name == s.Owner.Name
	}
	return nil
}

// couldTakeOver reports whether a relay has said that it has no problem.
func couldTakeOver(r ConnectedRelay) bool {
	return r.Report != nil && r.Report.State != nil && r.Report.State.Problems == event.Problems{}
}

// readLostRelays sets s.LostRelays.
func (s *Status) readLostRelays(ctx context.Context, o *Outbox) (err error) {
	// A relay that has not said when it started may be the replacement of a lost one.
	if len(s.Relays) > 1 || len(s.Relays) == 1 && (s.Relays[0].Report == nil || s.Relays[0].Report.State == nil) {
		return nil
	}
	if s.LostRelays, err = query(ctx, o, o.sql.LostRelays, pgx.StrictNamedArgs{"max_report_age": MaxReportAge.Seconds()}, pgx.RowTo[string]); err != nil {
		return fmt.Errorf("looking for relays that have died: %w", err)
	}
	return nil
}
