package command

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox-relay/outbox-relay/internal/connection"
	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
	"github.com/outbox-relay/outbox-relay/internal/operations/api"
	"github.com/outbox-relay/outbox-relay/internal/operations/doctor"
	"github.com/outbox-relay/outbox-relay/internal/operations/web"
	"github.com/outbox-relay/outbox-relay/internal/setup"
	"github.com/outbox-relay/outbox-relay/scanner"
	"github.com/outbox-relay/outbox-relay/sql"
)

const (
	// apiMaxConns is the size of each database's connection pool for the API and the operations page. It is small so that their requests do
	// not slow down the relay.
	apiMaxConns = 2
	// apiPoolIdleTimeout is the time after which an unused connection of this pool is closed.
	apiPoolIdleTimeout = time.Minute
	// apiPingTimeout is the time after which this pool replaces an unused connection that does not answer, as after a fail-over.
	apiPingTimeout = time.Second
	// apiReadTimeout is the timeout of their requests that only read events.
	apiReadTimeout = 15 * time.Second
)

// newOperatorHandler returns the handler of the HTTP API and of the operations page. pools is the result of newOperatorPools.
func (c *RunCommand) newOperatorHandler(pools []*pgxpool.Pool, mon *monitor, log *slog.Logger) http.Handler {
	db := pools[0]
	var outboxes *admin.Directory
	if c.HasMany() {
		outboxes = &admin.Directory{List: func() []admin.ServedOutbox { return mon.listOutboxes(pools) }, Timeout: apiReadTimeout}
	}
	loopback := api.IsLoopback(c.HTTPAddr)
	if !loopback && c.APIToken == "" && c.ViewerToken == "" {
		log.Warn("the API and the operations page are off: set --api-token (OUTBOX_API_TOKEN) to use them",
			"http", c.HTTPAddr)
	}
	options := api.Options{
		DB: db, Schema: c.Schema, OperatorToken: c.APIToken, ViewerToken: c.ViewerToken, Loopback: loopback,
		Outboxes: outboxes, ReadTimeout: apiReadTimeout, Logger: log,
	}
	page := web.New(web.Options{Options: options, FindConnectionProblems: mon.findOutages})
	mux := http.NewServeMux()
	mux.Handle("/api/", api.New(options))
	mux.Handle("/ui/", page)
	mux.Handle("/ui", page)
	mux.Handle("/{$}", page)
	return mux
}

// newOperatorPools returns the connection pool of the API and the operations page for each of c.Configs. Those of one database get the
// same pool. A pool connects at the first request. The caller calls closePools.
func (c *RunCommand) newOperatorPools(ctx context.Context, instance string) (pools []*pgxpool.Pool, err error) {
	schema := c.Schema
	if c.HasMany() {
		schema = "*"
	}
	byDatabase := map[*pgxpool.Config]*pgxpool.Pool{}
	for _, e := range c.Configs {
		if byDatabase[e.Database] == nil {
			poolConfig := connection.ForRelay(e.Database, sql.ApplicationName(schema, instance))
			connection.FollowPrimary(poolConfig)
			if !c.HasMany() { // a request may come before the relay has checked the schema
				poolConfig.AfterConnect = func(ctx context.Context, conn *pgx.Conn) error { return sql.CheckOwner(ctx, conn, c.Schema) }
			}
			poolConfig.PingTimeout = apiPingTimeout
			poolConfig.MaxConns, poolConfig.MaxConnIdleTime = apiMaxConns, apiPoolIdleTimeout
			poolConfig.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeExec // no prepared statements, so that a transaction-mode pooler works
			if byDatabase[e.Database], err = pgxpool.NewWithConfig(ctx, poolConfig); err != nil {
				closePools(pools)
				return nil, fmt.Errorf("preparing the API's connections to PostgreSQL: %w", err)
			}
		}
		pools = append(pools, byDatabase[e.Database])
	}
	return pools, nil
}

// closePools closes all pools at the same time, because each may have to wait for a frozen server. A pool may occur several times.
func closePools(pools []*pgxpool.Pool) {
	var closing sync.WaitGroup
	for _, pool := range pools {
		closing.Go(func() { scanner.ClosePool(pool) })
	}
	closing.Wait()
}

// listOutboxes returns the relay's current outboxes. pools is the result of newOperatorPools.
func (m *monitor) listOutboxes(pools []*pgxpool.Pool) (outboxes []admin.ServedOutbox) {
	for _, o := range m.relay.Outboxes() {
		var db *pgxpool.Pool
		if o.IsChecked {
			db = pools[o.Entry]
		}
		outboxes = append(outboxes, admin.ServedOutbox{
			Name: o.Name, Schema: o.Schema, DB: db,
			DatabaseProblem: toProblem(o.Health.Database), BrokerProblem: toProblem(o.Health.Broker), ListenerProblem: toProblem(o.Health.Listener),
		})
	}
	return outboxes
}

// findOutages describes each connection of the relay that does not work, for the operations page. The endpoint /readyz reports the same.
// outbox is the name of one of many outboxes, or empty.
func (m *monitor) findOutages(outbox string) []setup.Finding {
	r := m.relay.Health()
	for _, o := range m.relay.Outboxes() {
		if o.Name == outbox {
			r = o.Health
		}
	}
	return doctor.JudgeConnections(toProblem(r.Database), toProblem(r.Broker), toProblem(r.Listener))
}

// toProblem returns the state of a connection as relay.Health has it, or "" if that is no problem.
func toProblem(health string) string {
	if health == "ok" || health == "off" {
		return ""
	}
	return health
}
