package web

import (
	"context"
	"net/http"
	"slices"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
	"github.com/outbox-relay/outbox-relay/internal/operations/doctor"
	"github.com/outbox-relay/outbox-relay/internal/setup"
)

// outageTimeout is the shorter timeout of the overview while the relay can't use PostgreSQL.
const outageTimeout = 2 * time.Second

// overviewData is the data of the overview template.
type overviewData struct {
	Problems           []setup.Finding // the worst first; empty if all is well
	BrokerDisconnected bool
	Status             *admin.Status // nil if the database can't be read
	Charts             *charts       // nil like Status
}

// link leads to the view that shows more about a problem. URL is relative to the overview.
type link struct{ URL, Text string }

// links contains the link for the findings of a check.
var links = map[string]*link{
	doctor.DeadCheck:     {"failures", "See the causes"},
	doctor.FailedCheck:   {"failures", "See the causes"},
	doctor.RejectedCheck: {"failures", "See the causes"},
	doctor.LateCheck:     {"events?order=oldest&status=PENDING&status=PUBLISHING&status=FAILED", "See the oldest events"},
	doctor.KeysCheck:     {"held", "See the keys"},
	doctor.PauseCheck:    {"pauses", "See the pauses"},
}

// overview returns the data for the overview. Requests that arrive at the same time share one result. So they use only one of the page's
// two database connections, even if many browsers show the overview, and the other one is free for other views.
func (s *server) overview(r *http.Request) (any, error) {
	data, _, _ := s.overviewReads.Do(s.name, func() (any, error) { return s.readOverview(context.WithoutCancel(r.Context())), nil })
	return data, nil
}

// readOverview reads the data of the overview. If the database can't be read, the data contains only problems with connections.
func (s *server) readOverview(ctx context.Context) *overviewData {
	data := overviewData{Problems: s.opts.FindConnectionProblems(s.name)}
	has := func(check string) bool {
		return slices.ContainsFunc(data.Problems, func(f setup.Finding) bool { return f.Check == check })
	}
	data.BrokerDisconnected = has(doctor.BrokerCheck)
	timeout := s.opts.ReadTimeout / 3
	if has(doctor.DatabaseCheck) {
		timeout = outageTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if status, err := s.readStatus(ctx); err == nil {
		data.Status = status.Status
		data.Charts = newCharts(status.History, time.Now())
		// The status contains this relay's own report, too, which would repeat the problems of its connections.
		data.Problems = append(data.Problems, slices.DeleteFunc(status.Problems, func(f setup.Finding) bool { return has(f.Check) })...)
	} else if !has(doctor.DatabaseCheck) {
		f := doctor.FromError(doctor.DatabaseCheck, err)
		f.Text, f.Cause = "the outbox can't be read", f.Text
		data.Problems = append(data.Problems, f)
	}
	doctor.SortWorstFirst(data.Problems)
	return &data
}

// readStatus reads the status of the outbox. If it is one of many, readStatus does not wait for a lock, because the open overviews of two
// locked outboxes would occupy both connections that the page has for the whole database.
func (s *server) readStatus(ctx context.Context) (*doctor.Status, error) {
	if s.opts.Outboxes != nil {
		if err := admin.CheckNotLocked(ctx, s.opts.DB, s.opts.Schema, false); err != nil {
			return nil, err
		}
	}
	return doctor.ReadStatus(ctx, s.opts.DB, s.opts.Schema, s.name)
}
