package relay

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/internal/dispatch"
	"github.com/outbox-relay/outbox-relay/internal/doctor"
	"github.com/outbox-relay/outbox-relay/internal/periodic"
	"github.com/outbox-relay/outbox-relay/internal/throttle"
	"github.com/outbox-relay/outbox-relay/scanner"
)

const (
	// setupCheckInterval is the time between two checks of the database's set-up. It is a little less than ten seconds, so that an idle
	// relay does not just miss a scan at that time.
	setupCheckInterval = 9900 * time.Millisecond
	// setupCheckTimeout is the timeout of one check.
	setupCheckTimeout = 3 * time.Second
)

// checkInterval returns the time between two checks of an outbox. For each of many it is about a minute, and differs so that the checks
// spread out.
func (c *Config) checkInterval() time.Duration {
	if c.hasManyOutboxes() {
		return 45*time.Second + rand.N(30*time.Second)
	}
	return setupCheckInterval
}

// setupCheck checks every few seconds whether the database is set up as the relay needs it. It finds problems that stop or delay events
// although no statement fails: row level security hides events, a trigger is disabled, or the notification queue fills up. It logs each
// problem when it begins and when it is over.
type setupCheck struct {
	scanner *scanner.Scanner
	schema  string
	db      *database
	log     *slog.Logger

	sequence      doctor.SequenceCheck
	mu            sync.Mutex                    // guards problems
	problems      map[string]*throttle.Throttle // the checks that fail, by name
	blockedReason atomic.Value                  // string with the reason why no event can be relayed; "" if events can be relayed
}

func newSetupCheck(sc *scanner.Scanner, schema string, db *database, log *slog.Logger) *setupCheck {
	c := &setupCheck{scanner: sc, schema: schema, db: db, log: log, problems: map[string]*throttle.Throttle{}}
	c.blockedReason.Store("waiting for an answer")
	return c
}

// jobs returns the jobs that run the checks, for the first time at once. While a problem blocks all events, check skips its gate.
func (c *setupCheck) jobs(interval time.Duration, gates *dispatch.IdleGates) []periodic.Job {
	setup, sequence := periodic.Every(interval, c.check), periodic.Every(interval, c.checkSequence)
	setup.Delay, setup.Gate = 0, &gates.Setup
	setup.HasWork = func() bool { return c.blockedReason.Load() != "" }
	sequence.Delay, sequence.Gate = 0, &gates.Shared // a scan that sees the sequence change opens the gate
	return []periodic.Job{setup, sequence}
}

// checkSequence checks once that the sequence is ahead of the existing events.
func (c *setupCheck) checkSequence(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, setupCheckTimeout)
	defer cancel()
	var f doctor.Finding
	err := c.scanner.Use(ctx, func(conn *pgx.Conn) (err error) {
		f, err = c.sequence.Run(ctx, conn, c.schema)
		return err
	})
	if err != nil {
		c.log.Debug("set-up of the database not checked", "error", err)
		return
	}
	c.logChange(&f)
}

// check looks once for problems in the set-up of the database. When a problem that blocked all events is over, check makes the scanner
// search the whole table, because the scanner may have skipped events that it could not see.
func (c *setupCheck) check(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, setupCheckTimeout)
	defer cancel()
	var findings []doctor.Finding
	err := c.scanner.Use(ctx, func(conn *pgx.Conn) (err error) {
		findings, err = doctor.CheckSetup(ctx, conn, c.schema, c.db.listener != nil)
		return err
	})
	if err != nil {
		c.log.Debug("set-up of the database not checked", "error", err) // the relay's own statements fail, too, and their errors are logged
		return
	}
	blocked := ""
	for i := range findings {
		f := &findings[i]
		if f.IsOutage {
			continue
		}
		if f.StopsAllEvents {
			blocked = f.String()
		}
		if f.Check == doctor.QueueCheck && c.db.listener != nil {
			c.suspendOrResumeListener(f)
		}
		c.logChange(f)
	}
	if c.blockedReason.Swap(blocked) != "" && blocked == "" {
		c.scanner.SearchFromStart()
	}
}

// suspendOrResumeListener stops the listener while PostgreSQL's notification queue is nearly full, because commits with
// notifications fail when the queue is full. It restarts the listener when the queue has room again.
func (c *setupCheck) suspendOrResumeListener(queueFinding *doctor.Finding) {
	if queueFinding.Level == doctor.Failure {
		c.db.listener.Suspend(errors.New("PostgreSQL's notification queue fills up, so the relay does without notifications"))
	} else {
		c.db.listener.Resume()
	}
}

// logChange logs the result of a check if it has changed since the last call. A problem that blocks all events is logged again every
// minute.
func (c *setupCheck) logChange(f *doctor.Finding) {
	c.mu.Lock()
	defer c.mu.Unlock()
	problem, isKnown := c.problems[f.Check]
	if f.Level == doctor.OK {
		if isKnown {
			delete(c.problems, f.Check)
			c.log.Info("the database is set up as the relay needs it again", "check", f.Check)
		}
		return
	}
	if !isKnown {
		problem = &throttle.Throttle{}
		c.problems[f.Check] = problem
	}
	if (!isKnown || f.StopsAllEvents) && problem.Allow() {
		c.log.Warn("the database is not set up as the relay needs it", "check", f.Check, "error", f.Text, "remedy", f.Remedy)
	}
}
