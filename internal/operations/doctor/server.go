package doctor

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/internal/connection"
	"github.com/outbox-relay/outbox-relay/sql"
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
func (c *checker) checkServer(ctx context.Context, check string) error {
	queriedAt := time.Now()
	server, err := sql.QueryOne(ctx, c.conn, c.statements.DoctorServer, nil, pgx.RowToStructByName[serverState])
	roundTrip := time.Since(queriedAt)
	switch {
	case err != nil:
		return err
	case server.VersionNumber < minPostgresVersion:
		c.fail(check, "version "+server.Version, advise("the schema needs PostgreSQL 14 or newer"))
	case server.IsStandby:
		c.fail(check, "this server is a standby, which is read-only",
			advise("set --database-url to the primary (several hosts and target_session_attrs=read-write)"))
	default:
		c.ok(check, "version %s at %s, answers in %s", server.Version, connection.NameDatabase(c.conn.Config()), roundTrip.Round(10*time.Microsecond))
	}
	if skew := server.Now.Sub(queriedAt.Add(roundTrip / 2)).Abs(); skew > maxClockSkew {
		c.warn("clock", fmt.Sprintf("the clocks of this host and the database differ by %s", skew.Round(time.Second)),
			advise("synchronize the clocks with NTP; otherwise only logs are hard to compare"))
	}
	if !server.Autovacuum {
		c.fail("autovacuum", "is off", advise("turn it on, because without it the outbox grows for ever"))
	}
	// Citus raises the limit for its own transactions on other nodes. The transaction that inserts into a local outbox is not prepared.
	if server.MaxPrepared > 0 && !server.HasCitus && !server.IsNotifyOff {
		c.warn("two-phase commit", fmt.Sprintf("max_prepared_transactions is %d, but PREPARE TRANSACTION fails if the transaction notifies a relay",
			server.MaxPrepared), advise("if a service prepares transactions that insert events, switch its notifications off, so that they wait for "+
			"the scan. In these transactions: set local outbox_relay.notify = off; or as a superuser: alter role ROLE set outbox_relay.notify = off; "+
			"or for all services: alter table "+c.qualified("events")+" disable trigger events_notify"))
	}
	return nil
}
