package relay

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/internal/chans"
	"github.com/outbox-relay/outbox-relay/internal/setup"
	"github.com/outbox-relay/outbox-relay/internal/throttle"
	"github.com/outbox-relay/outbox-relay/scanner"
	"github.com/outbox-relay/outbox-relay/sql"
)

const (
	// checkInterval is the time between two checks of an outbox's version, and of its set-up while that has a problem.
	checkInterval = 10 * time.Second
	// minCheckDistance makes the checks of many outboxes rarer, so that a relay reads about three versions a second at most.
	minCheckDistance = 300 * time.Millisecond
	// checkTimeout is the timeout of one check.
	checkTimeout = 3 * time.Second
)

// checks watches a running outbox for problems that make no statement fail: a migration that has made it too new for this build, or a
// set-up that stops or delays events, such as row level security or a disabled trigger.
type checks struct {
	outbox    *outbox
	table     *scanner.Scanner
	requested chan struct{}                 // receives a value if the dispatcher wants the set-up checked
	problems  map[string]*throttle.Throttle // the checks of the set-up that fail, by name
}

func newChecks(o *outbox, table *scanner.Scanner) *checks {
	return &checks{outbox: o, table: table, requested: make(chan struct{}, 1), problems: map[string]*throttle.Throttle{}}
}

// run checks the version regularly, and the set-up at the start, on request, and until its problems are over. It returns nil when ctx is
// done, or a *sql.SchemaError if the schema may no longer be used.
func (c *checks) run(ctx context.Context) error {
	chans.Sleep(ctx, time.Until(c.outbox.staggeredStart), nil)
	checkVersion, checkSetup := time.After(c.versionInterval()), time.After(0)
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-checkVersion:
			err := c.table.Check(ctx, checkTimeout, c.outbox.checkVersion)
			if err, ok := errors.AsType[*sql.SchemaError](err); ok && !err.IsMissing() {
				return err
			}
			checkVersion = time.After(c.versionInterval())
		case <-c.requested:
			checkSetup = time.After(0)
		case <-checkSetup:
			chans.Received(c.requested) // this check answers the request
			err := c.table.Check(ctx, checkTimeout, c.checkSetup)
			if err != nil { // the relay's own statements fail, too, and their errors are logged
				c.outbox.log.Debug("set-up of the database not checked", "error", err)
			}
			if err != nil || len(c.problems) > 0 {
				checkSetup = time.After(checkInterval)
			}
			chans.Sleep(ctx, time.Second, nil) // so that many requests cause few checks
		}
	}
}

func (c *checks) versionInterval() time.Duration {
	r := c.outbox.relay
	r.mu.Lock()
	defer r.mu.Unlock()
	return max(checkInterval, time.Duration(len(r.outboxes))*minCheckDistance)
}

// checkSetup looks for problems, and logs those that have begun or are over.
func (c *checks) checkSetup(ctx context.Context, conn *pgx.Conn) error {
	o := c.outbox
	findings, err := setup.Check(ctx, conn, o.schema, o.entry.db.listener != nil)
	if err != nil {
		return err
	}
	var problem error
	for i := range findings {
		if f := &findings[i]; !f.IsOutage {
			c.logChange(f)
			if f.StopsAllEvents {
				problem = errors.New(f.String())
			}
		}
	}
	o.relay.locked(func() { o.problem = problem })
	sequence, err := setup.CheckSequence(ctx, conn, o.schema)
	if err == nil {
		c.logChange(&sequence)
	}
	return err
}

// logChange logs the result of a check if it has changed. A problem that stops all events is logged again every minute.
func (c *checks) logChange(f *setup.Finding) {
	problem, isKnown := c.problems[f.Check]
	if f.Level == setup.OK {
		if isKnown {
			delete(c.problems, f.Check)
			c.outbox.log.Info("the database is set up as the relay needs it again", "check", f.Check)
		}
		return
	}
	if !isKnown {
		problem = &throttle.Throttle{}
		c.problems[f.Check] = problem
	}
	if (!isKnown || f.StopsAllEvents) && problem.Allow() {
		remedy := f.Remedy
		remedy.Command = c.outbox.suggest(remedy.Command)
		c.outbox.log.Warn("the database is not set up as the relay needs it", "check", f.Check, "error", f.Text, "remedy", remedy.String())
	}
}
