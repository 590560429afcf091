package doctor

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/internal/connection"
	"github.com/outbox-relay/outbox-relay/internal/setup"
)

const (
	minPostgresVersion = 140000 // version 14, in the format of the setting server_version_num
	maxClockSkew       = 5 * time.Second
)

// serverState is the row of the statement DoctorServer.
type serverState struct {
	Version       string
	VersionNumber int
	IsStandby     bool
	Now           time.Time
	Autovacuum    bool
	MaxPrepared   int // maximum number of prepared transactions
	HasCitus      bool
	IsNotifyOff   bool // whether notifications are switched off for the outbox, the database or a role
}

// checkServer checks the version and the settings of the PostgreSQL server, and compares its clock with that of this host.
func (c *checker) checkServer(ctx context.Context) {
	const check = "PostgreSQL"
	queriedAt := time.Now()
	rows, err := query[serverState](ctx, c, c.statements.DoctorServer, nil)
	roundTrip := time.Since(queriedAt)
	if err != nil {
		c.addError(check, err, "the connection works, but a simple query fails: look at the server's log")
		return
	}
	server := rows[0]
	switch {
	case server.VersionNumber < minPostgresVersion:
		c.add(check, setup.Failure, "version "+server.Version, "the schema needs PostgreSQL 14 or newer")
	case server.IsStandby:
		c.add(check, setup.Failure, "this server is a standby, which is read-only", "set --database-url to the primary "+
			"(several hosts and target_session_attrs=read-write)")
	default:
		c.addOK(check, "version %s, answers in %s", server.Version, roundTrip.Round(10*time.Microsecond))
	}
	if skew := server.Now.Sub(queriedAt.Add(roundTrip / 2)).Abs(); skew > maxClockSkew {
		c.add("clock", setup.Warning, fmt.Sprintf("the clocks of this host and the database differ by %s", skew.Round(time.Second)),
			"synchronize the clocks with NTP; otherwise only logs are hard to compare")
	} else {
		c.addOK("clock", "the clocks of this host and the database differ by %s", skew.Round(time.Millisecond))
	}
	if !server.Autovacuum {
		c.add("autovacuum", setup.Failure, "is off", "turn it on, because without it the outbox grows for ever")
	}
	// Citus raises the limit for its own transactions on other nodes. The transaction that inserts into a local outbox is not prepared.
	if server.MaxPrepared > 0 && !server.HasCitus && !server.IsNotifyOff {
		c.add("two-phase commit", setup.Warning, fmt.Sprintf("max_prepared_transactions is %d, but PREPARE TRANSACTION fails if the transaction "+
			"notifies a relay", server.MaxPrepared), "if a service prepares transactions that insert events, switch its notifications off, so that "+
			"they wait for the scan. In these transactions: set local outbox_relay.notify = off; or as a superuser: alter role ROLE set outbox_relay.notify = off; "+
			"or for all services: alter table "+c.eventsTable()+" disable trigger events_notify")
	}
}

// connect opens a connection to PostgreSQL. It gives up after checkTimeout.
func connect(ctx context.Context, c *pgx.ConnConfig) (*pgx.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	conn, err := connection.Connect(ctx, c)
	if err != nil {
		return nil, fmt.Errorf("connecting to %s: %w", connection.Redact(c.Host), connection.ShortenError(err))
	}
	return conn, nil
}
