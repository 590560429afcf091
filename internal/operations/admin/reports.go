package admin

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/internal/stats"
)

// maxReports is the maximum number of reports that a status rests on. Each run of a relay leaves one.
const maxReports = 500

// readRecentReports sets s.Tuning and s.History. s.Owner must have been read.
func (s *Status) readRecentReports(ctx context.Context, o *Outbox) error {
	owner := ""
	if s.Owner != nil {
		owner = s.Owner.Name
	}
	args := pgx.StrictNamedArgs{"owner": owner, "max_reports": maxReports}
	reports, err := query(ctx, o, o.sql.RecentReports, args, pgx.RowToStructByName[stats.SavedReport])
	if err != nil {
		return fmt.Errorf("reading the relays' reports of the last day: %w", err)
	}
	s.Tuning = stats.Tune(reports)
	for i := range reports {
		s.History = append(s.History, reports[i].Report.History...)
	}
	return nil
}
