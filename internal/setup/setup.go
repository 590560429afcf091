// Package setup checks whether the set-up of a database allows relays to work. Relays and the commands for operators share these checks.
package setup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/sql"
)

const (
	// If more than this part of PostgreSQL's notification queue is used, Check returns a Warning or a Failure. All databases of a server
	// share one queue. It fills up only if a session that LISTENs does not read notifications.
	queueWarningUsage = 0.1
	queueFailureUsage = 0.25 // above this, the trigger stops notifying relays, so that the queue can't fill up and make commits fail

	// maxRelayConnections is the maximum number of database connections that one relay opens, including those of its HTTP API.
	maxRelayConnections = 11
)

// The names of the checks whose problems make events wait for the scan.
const (
	TriggerCheck           = "notify trigger"
	NotificationQueueCheck = "notification queue"
	NumberingCheck         = "sequence"
)

// Restore is the remedy for a function, trigger or index that is missing or was altered.
var Restore = Remedy{Text: "create it again as in the migrations; to print them", Command: "outbox-relay migrate --print"}

// setupRow describes the set-up of the database for one database role. It is a row that the statement DatabaseStatements.Setup returns.
type setupRow struct {
	Role            string
	IsRelay         bool    // whether the role may update events, or is a member of outbox_relay
	HiddenTable     *string // name of the events table if row level security hides all its rows from the role; otherwise nil
	FilteredTable   *string // name of the events table if row level security may hide some of its rows; otherwise nil
	ConnectionLimit *int    // maximum number of connections of the role, or of the database if that is lower; nil if there is no limit

	// The following fields describe the database, and are the same in all rows.
	TableExists       bool // whether the events table exists
	Partitioned       bool // whether this table is partitioned, or divided into chunks by TimescaleDB
	ReadOnly          bool
	SequenceCache     *int64  // number of sequence numbers that a session takes at a time
	GetsXIDFirst      bool    // whether a default gives an inserting transaction its id before its sequence number
	TriggerEnabled    bool    // whether the trigger events_notify fires
	TriggerDefinition string  // empty if it is missing, or has just been dropped
	HasCounter        bool    // whether the sequence commits exists, which the trigger needs
	TriggerOffFor     *string // roles and databases with a setting that keeps the trigger from firing; nil if there are none
	QueueUsage        float64 // how full the notification queue is, from 0 to 1
	QueueBlocker      *string // session whose old transaction keeps the notification queue from shrinking; nil if the queue is almost empty
}

// Check checks whether the set-up of the database allows relays to work: privileges, row level security, the trigger that notifies
// relays, the sequence, and the notification queue. It reads only the system catalogs.
//
// roles are the database roles of relays. If roles is empty, Check checks the current role. relaysListen says whether relays listen
// for notifications. If the schema contains no outbox, there are no findings.
func Check(ctx context.Context, db sql.Database, schema string, relaysListen bool, roles ...string) ([]Finding, error) {
	args := pgx.StrictNamedArgs{"schema": schema, "roles": roles}
	rows, err := sql.QueryAll(ctx, db, sql.ForDatabase().Setup, args, pgx.RowToStructByName[setupRow])
	if err != nil {
		return nil, fmt.Errorf("looking at the database's set-up: %w", err)
	}
	if len(rows) == 0 {
		return nil, nil
	}
	first := &rows[0] // for the fields that are the same in all rows
	if !first.TableExists {
		return []Finding{first.checkTable(schema)}, nil
	}
	findings := []Finding{
		first.checkTable(schema), first.checkSequence(schema), first.checkTrigger(schema, relaysListen), first.checkNotificationQueue(),
	}
	for i := range rows {
		if len(roles) > 0 && !rows[i].IsRelay {
			findings = append(findings, warnOfLogin(rows[i].Role))
			continue
		}
		if !rows[i].IsRelay {
			findings = append(findings, checkLogin(rows[i].Role), rows[i].checkRowSecurity())
			continue
		}
		privileges, err := ReadPrivileges(ctx, db, schema, rows[i].Role)
		if err != nil {
			return nil, err
		}
		findings = append(findings, checkGrants(rows[i].Role, privileges), rows[i].checkRowSecurity(), rows[i].checkConnectionLimit())
	}
	return findings, nil
}

// Explain looks for the cause of err, an error of the database. If Check finds a problem that stops all events, Explain returns an
// error that describes this problem. Otherwise, it returns err.
func Explain(ctx context.Context, db sql.Database, schema string, err error) error {
	findings, setupErr := Check(ctx, db, schema, true)
	if i := slices.IndexFunc(findings, func(f Finding) bool { return f.StopsAllEvents }); setupErr == nil && i >= 0 {
		return errors.New(findings[i].String())
	}
	return err
}

// checkTable checks whether the events table exists and can be written to.
func (s *setupRow) checkTable(schema string) Finding {
	f := Finding{Check: "table events", Level: OK, Text: "exists, and can be written to"}
	switch {
	case !s.TableExists:
		f.fail("there is no table "+qualified(schema, "events"),
			Remedy{Text: "if it was renamed, rename it back; if it was dropped, restore it from a backup, or move to another schema (docs/setup.md)"})
	case s.Partitioned:
		f.fail("its events are in partitions, which relays can't use, because they find events by their physical position in one table",
			Remedy{Text: "move the events to an ordinary table (docs/migrating.md); relays delete old events by themselves (--retention)"})
	case s.ReadOnly:
		f.fail("the database is read-only", Remedy{Text: "if it is a standby, set --database-url to the primary (several hosts and " +
			"target_session_attrs=read-write); else find out who set default_transaction_read_only: some platforms do when a disk is full"})
		f.IsOutage = true
	}
	return f
}

// checkSequence checks that sessions do not cache numbers of the sequence. If they did, events would not be numbered in the order of their
// inserts.
func (s *setupRow) checkSequence(schema string) Finding {
	f := Finding{Check: NumberingCheck, Level: OK, Text: "numbers events in the order of their inserts"}
	if s.SequenceCache != nil && *s.SequenceCache > 1 {
		f.warn(fmt.Sprintf("each session takes %d numbers at a time: events with an old number wait for the scan", *s.SequenceCache),
			Remedy{Text: "for new sessions", Statement: "alter sequence " + qualified(schema, "events_sequence_seq") + " cache 1"})
	} else if !s.GetsXIDFirst {
		f.warn("the default of the column redeliveries was changed: events of transactions that overlap may wait for the scan", Remedy{
			Statement: "alter table " + qualified(schema, "events") + " alter redeliveries set default (case when pg_current_xact_id() is not null then 0 end)",
		})
	}
	return f
}

// checkTrigger checks the trigger that notifies relays of new events.
func (s *setupRow) checkTrigger(schema string, relaysListen bool) Finding {
	const name = "events_notify"
	f := Finding{Check: TriggerCheck, Level: OK, Text: "trigger " + name + " exists and is enabled"}
	requiredParts := []string{"AFTER INSERT", "INITIALLY DEFERRED", "notify_relays()"} // of s.TriggerDefinition
	switch {
	case s.TriggerDefinition == "":
		f.Text, f.Remedy = "trigger "+name+" is missing", Restore
	case !s.TriggerEnabled:
		f.Text, f.Remedy = "trigger "+name+" is disabled", Remedy{
			Text: "enable it, unless it is off for services that use two-phase commit", Statement: "alter table " + qualified(schema, "events") + " enable trigger " + name,
		}
	case slices.ContainsFunc(requiredParts, func(part string) bool { return !strings.Contains(s.TriggerDefinition, part) }):
		f.Text, f.Remedy = "trigger "+name+" was altered: "+s.TriggerDefinition, Restore
	case !s.HasCounter:
		f.Text, f.Remedy = "sequence "+qualified(schema, "commits")+" is missing", Restore
	case s.TriggerOffFor != nil && relaysListen:
		f.warn(*s.TriggerOffFor+": events that are inserted with this setting wait for the scan",
			Remedy{Text: "unless it is on purpose, as for two-phase commit or replication, reset it with ALTER ROLE or ALTER DATABASE"})
		return f
	default:
		return f
	}
	if relaysListen {
		f.Level = Failure
	} else {
		f.Remedy = Remedy{} // if relays do not listen, they do not need the trigger
	}
	return f
}

// checkNotificationQueue checks whether PostgreSQL's notification queue fills up.
func (s *setupRow) checkNotificationQueue() Finding {
	f := Finding{Check: NotificationQueueCheck, Level: OK, Text: fmt.Sprintf("%.1f %% full", 100*s.QueueUsage)}
	if s.QueueUsage < queueWarningUsage {
		return f
	}
	session := "this role can't see which session has the oldest transaction"
	if s.QueueBlocker != nil {
		session = "the oldest transaction is that of " + *s.QueueBlocker
	}
	f.warn(f.Text+", because a session that LISTENs has a transaction open; "+session,
		Remedy{Text: "have its client end the transaction, or end the session with pg_terminate_backend. When the queue is full, all commits that " +
			"NOTIFY fail; relays stop using notifications at 25 %"})
	if s.QueueUsage >= queueFailureUsage {
		f.Level = Failure
	}
	return f
}

// checkRowSecurity checks whether row level security hides rows from the role.
func (s *setupRow) checkRowSecurity() Finding {
	f := Finding{Check: "row level security", Level: OK, Text: "hides nothing from role " + s.Role}
	switch {
	case s.HiddenTable != nil:
		f.fail(fmt.Sprintf("hides all rows of %s from role %s", *s.HiddenTable, s.Role),
			s.policyRemedy(*s.HiddenTable))
	case s.FilteredTable != nil:
		f.warn(fmt.Sprintf("policies decide which rows of %s role %s sees: a relay never sends an event that it does not see",
			*s.FilteredTable, s.Role), s.policyRemedy(*s.FilteredTable))
	}
	return f
}

// policyRemedy says how to make all rows of the table visible to the role, and to no other.
func (s *setupRow) policyRemedy(table string) Remedy {
	return Remedy{
		Text:      "if the role is a relay's or an operator's, and no tenant's, and no restrictive policy applies to it",
		Statement: fmt.Sprintf("create policy %s on %s to %[1]s using (true)", quoteIdentifier(s.Role), table),
	}
}

// checkConnectionLimit checks whether the role and the database allow as many connections as a relay opens.
func (s *setupRow) checkConnectionLimit() Finding {
	f := Finding{Check: "connection limit", Level: OK, Text: "is high enough for a relay", MattersOnlyToRelays: true}
	if s.ConnectionLimit != nil && *s.ConnectionLimit < maxRelayConnections {
		f.warn(fmt.Sprintf("role %s may have %d connections here, but each relay opens up to %d", s.Role, *s.ConnectionLimit, maxRelayConnections),
			Remedy{Text: "raise the limit of the database, or that of the role", Statement: "alter role " + quoteIdentifier(s.Role) + " connection limit -1"})
	}
	return f
}

// qualified returns the quoted name of a database object, with its schema.
func qualified(schema, name string) string { return pgx.Identifier{schema, name}.Sanitize() }

func quoteIdentifier(role string) string { return pgx.Identifier{role}.Sanitize() }
