package admin

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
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
	if err != nil {
		return fmt.Errorf("looking for the relay that owns the outbox: %w", err)
	}
	if len(owners) == 0 {
		return nil
	}
	s.Owner = owners[0]
	for i := range s.Relays {
		s.Relays[i].IsOwner = s.Relays[i].Name == s.Owner.Name
	}
	return nil
}
