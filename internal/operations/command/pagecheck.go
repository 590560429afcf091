package command

import (
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox-relay/outbox-relay/internal/chans"
	"github.com/outbox-relay/outbox-relay/internal/connection"
	"github.com/outbox-relay/outbox-relay/relay"
	"github.com/outbox-relay/outbox-relay/sql"
)

// maxPageCheckInterval is the longest time between two attempts of a pageCheck. The first ones are quicker.
const maxPageCheckInterval = 10 * time.Second

// pageCheck finds out at the start whether the relay's database role may do what the operations page and the API offer to operators.
// Otherwise they would learn it only when they need to redeliver.
type pageCheck struct {
	problem atomic.Value // a string that names the role if it lacks the privilege; otherwise empty
}

// run repeats the check until it succeeds, or ctx is done. pools is the result of newOperatorPools.
func (c *pageCheck) run(ctx context.Context, r *relay.Relay, pools []*pgxpool.Pool, log *slog.Logger) {
	wasLogged := false
	for wait := 100 * time.Millisecond; chans.Sleep(ctx, wait, nil); wait = min(2*wait, maxPageCheckInterval) {
		role, isChecked := findRoleThatIsNoOperator(ctx, r.Outboxes(), pools)
		if !isChecked {
			continue
		}
		if role == "" {
			c.problem.Store("")
			if wasLogged {
				log.Info("the API and the operations page can redeliver, discard and pause now")
			}
			return
		}
		problem := "the relay has an --api-token, but its role " + role + " lacks the privileges of operators"
		c.problem.Store(problem)
		if !wasLogged {
			wasLogged = true
			log.Warn("the API and the operations page can't redeliver, discard or pause", "error", problem,
				"remedy", "if it is no tenant: grant outbox_operator to "+role+"; or to only look, use --viewer-token in place of --api-token")
		}
	}
}

// findRoleThatIsNoOperator returns the quoted name of a role of the relay that may not redeliver events, or "" if there is none. It checks one
// outbox of each database, because their operators have the same role. isChecked is false if no outbox could be checked.
func findRoleThatIsNoOperator(ctx context.Context, outboxes []relay.OutboxState, pools []*pgxpool.Pool) (role string, isChecked bool) {
	ctx, cancel := context.WithTimeout(ctx, connection.Timeout)
	defer cancel()
	var tried []*pgxpool.Pool
	for _, o := range outboxes {
		pool := pools[o.Entry]
		if !o.IsChecked || slices.Contains(tried, pool) {
			continue
		}
		tried = append(tried, pool)
		roles, err := sql.QueryAll(ctx, pool, sql.ForDatabase().CheckOperator, pgx.StrictNamedArgs{"schema": o.Schema}, pgx.RowTo[string])
		if len(roles) > 0 {
			return roles[0], true
		}
		isChecked = isChecked || err == nil
	}
	return "", isChecked
}
