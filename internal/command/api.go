package command

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox-relay/outbox-relay/internal/api"
	"github.com/outbox-relay/outbox-relay/internal/connection"
	"github.com/outbox-relay/outbox-relay/internal/web"
	"github.com/outbox-relay/outbox-relay/relay"
	"github.com/outbox-relay/outbox-relay/scanner"
	"github.com/outbox-relay/outbox-relay/sql"
)

const (
	// apiMaxConns is the size of the connection pool for the API and the operations page. It is small so that their requests do not slow
	// down the relay.
	apiMaxConns = 2
	// apiPoolIdleTimeout is the time after which an unused connection of this pool is closed.
	apiPoolIdleTimeout = time.Minute
	// apiPingTimeout is the time after which this pool replaces an unused connection that does not answer, as after a fail-over.
	apiPingTimeout = time.Second
	// apiReadTimeout is the timeout of their requests that only read events.
	apiReadTimeout = 15 * time.Second
)

// newOperatorHandler returns the handler of the HTTP API and of the operations page. They have their own connection pool, which connects at
// the first request. It is configured like the pool of the relay, but has fewer connections.
// The caller calls closePool when the handler is no longer used.
func (c *RunCommand) newOperatorHandler(
	ctx context.Context, relayConfig *relay.Config, mon *monitor, log *slog.Logger,
) (handler http.Handler, closePool func(), err error) {
	poolConfig := connection.ForRelay(relayConfig.Database, sql.ApplicationName(c.Schema, relayConfig.Instance))
	connection.FollowPrimary(poolConfig)
	poolConfig.PingTimeout = apiPingTimeout
	poolConfig.MaxConns, poolConfig.MaxConnIdleTime = apiMaxConns, apiPoolIdleTimeout
	poolConfig.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeExec // no prepared statements, so that a transaction-mode pooler works
	db, err := pgxpool.NewWithConfig(ctx, poolConfig)
	if err != nil {
		return nil, nil, fmt.Errorf("preparing the API's connections to PostgreSQL: %w", err)
	}
	loopback := api.IsLoopback(c.HTTPAddr)
	if !loopback && c.APIToken == "" && c.ViewerToken == "" {
		log.Warn("the API and the operations page are off: set --api-token (OUTBOX_API_TOKEN) to use them",
			"http", c.HTTPAddr)
	}
	apiHandler, err := api.New(api.Options{
		DB: db, Schema: c.Schema, OperatorToken: c.APIToken, ViewerToken: c.ViewerToken, Loopback: loopback,
		ReadTimeout: apiReadTimeout, Logger: log,
	})
	if err != nil {
		db.Close()
		return nil, nil, err
	}
	page, err := web.New(web.Options{
		DB: db, Schema: c.Schema, OperatorToken: c.APIToken, ViewerToken: c.ViewerToken, Loopback: loopback,
		ReadTimeout: apiReadTimeout, FindConnectionProblems: mon.findOutages, Logger: log,
	})
	if err != nil {
		db.Close()
		return nil, nil, err
	}
	mux := http.NewServeMux()
	mux.Handle("/api/", apiHandler)
	mux.Handle("/ui/", page)
	mux.Handle("/ui", page)
	mux.Handle("/{$}", page)
	return mux, func() { scanner.ClosePool(db) }, nil
}

// findOutages describes each connection of the relay that does not work, for the operations page. The endpoint /readyz reports the same.
func (m *monitor) findOutages() (problems []web.Problem) {
	r := m.relay.Health()
	if r.Database != "ok" {
		problems = append(problems, web.Problem{Text: "The relay can't use PostgreSQL, so no events are sent", Remedy: r.Database, IsSevere: true})
	}
	if r.Broker != "ok" {
		problems = append(problems, web.Problem{
			Text:   "RabbitMQ takes no events",
			Remedy: r.Broker + ". Events wait in the table, and are sent when RabbitMQ is back.", IsSevere: true, IsBrokerOutage: true,
		})
	}
	if r.Listener != "ok" && r.Listener != "off" {
		problems = append(problems, web.Problem{Text: "The relay gets no notifications", Remedy: "Listener " + r.Listener + "."})
	}
	return problems
}
