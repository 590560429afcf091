package relay

import (
	"context"
	"math"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/internal/periodic"
	"github.com/outbox-relay/outbox-relay/internal/setup"
	"github.com/outbox-relay/outbox-relay/internal/throttle"
)

const (
	// setupCheckInterval is the time between two checks while there is a problem.
	setupCheckInterval = 10 * time.Second
	// setupCheckTimeout is the timeout of one check.
	setupCheckTimeout = 3 * time.Second
)

// setupCheck checks whether the database is set up as the relay needs it: at the start, when the dispatcher asks for it, and then until all
// problems are over. It finds those that stop or delay events although no statement fails, such as row level security or a disabled trigger.
type setupCheck struct {
	outbox        *outbox
	requested     chan struct{}
	problems      map[string]*throttle.Throttle // the checks that fail, by name
	blockedReason atomic.Value                  // string with the reason why no event can be relayed; "" if events can be relayed
}

func newSetupCheck(o *outbox) *setupCheck {
	c := &setupCheck{outbox: o, requested: make(chan struct{}, 1), problems: map[string]*throttle.Throttle{}}
	c.blockedReason.Store("waiting for an answer")
	return c
}

// request makes the job check soon. Any goroutine may call it.
func (c *setupCheck) request() {
	select {
	case c.requested <- struct{}{}:
	default:
	}
}

// job returns the job that runs the checks, at most once a second.
func (c *setupCheck) job() periodic.Job {
	return periodic.Job{Wake: c.requested, Run: func(ctx context.Context) time.Duration {
		err := c.check(ctx)
		select {
		case <-ctx.Done():
		case <-time.After(time.Second):
		}
		if err != nil { // the relay's own statements fail, too, and their errors are logged
			c.outbox.config.Logger.Debug("set-up of the database not checked", "error", err)
		} else if len(c.problems) == 0 {
			return math.MaxInt64
		}
		return setupCheckInterval
	}}
}

// check looks once for problems, and logs those that have begun or are over.
func (c *setupCheck) check(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, setupCheckTimeout)
	defer cancel()
	o := c.outbox
	return o.scanner.Use(ctx, func(conn *pgx.Conn) error {
		findings, err := setup.Check(ctx, conn, o.schema, o.db.listener != nil)
		if err != nil {
			return err
		}
		blocked := ""
		for i := range findings {
			if f := &findings[i]; !f.IsOutage {
				c.logChange(f)
				if f.StopsAllEvents {
					blocked = f.String()
				}
			}
		}
		c.blockedReason.Store(blocked)
		sequence, err := setup.CheckSequence(ctx, conn, o.schema)
		if err == nil {
			c.logChange(&sequence)
		}
		return err
	})
}

// logChange logs the result of a check if it has changed since the last call. A problem that blocks all events is logged again every
// minute.
func (c *setupCheck) logChange(f *setup.Finding) {
	log := c.outbox.config.Logger
	problem, isKnown := c.problems[f.Check]
	if f.Level == setup.OK {
		if isKnown {
			delete(c.problems, f.Check)
			log.Info("the database is set up as the relay needs it again", "check", f.Check)
		}
		return
	}
	if !isKnown {
		problem = &throttle.Throttle{}
		c.problems[f.Check] = problem
	}
	if (!isKnown || f.StopsAllEvents) && problem.Allow() {
		log.Warn("the database is not set up as the relay needs it", "check", f.Check, "error", f.Text, "remedy", f.Remedy)
	}
}
