package doctor

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
	"github.com/outbox-relay/outbox-relay/internal/setup"
	"github.com/outbox-relay/outbox-relay/sql"
)

// The checks return a Warning if one of these limits is exceeded.
const (
	maxTransactionAge    = 5 * time.Minute // how long a transaction may be open
	maxLaterTransactions = 1_000_000       // how many transactions may begin while one is open
	maxDeadRows          = 100_000         // how many dead rows the table may have; more are allowed if there are even more live rows
)

// tableState is the state of the events table, as the statement DoctorTable returns it.
type tableState struct {
	StorageParameters  []string   // the storage parameters of the table, such as fillfactor=80
	LiveRows, DeadRows int64      // PostgreSQL's estimates of the numbers of rows
	LastAutovacuum     *time.Time // nil if there was none
}

// checkTable checks the storage parameters of the table, and whether it has too many dead rows.
func (c *checker) checkTable(ctx context.Context) {
	rows, err := query[tableState](ctx, c, c.statements.DoctorTable, nil)
	if err == nil && len(rows) == 0 {
		err = fmt.Errorf("%s is not a table", c.eventsTable())
	}
	if err != nil {
		c.addError("table", err, "")
		return
	}
	table := &rows[0]
	if !c.schemaIsNewer {
		c.checkStorageParameters(table)
	}
	when := "autovacuum has not cleaned it yet"
	if table.LastAutovacuum != nil {
		when = "last autovacuum " + table.LastAutovacuum.UTC().Format(time.RFC3339)
	}
	level := setup.OK
	if table.DeadRows > maxDeadRows && table.DeadRows > table.LiveRows {
		level = setup.Warning
	}
	c.add("dead rows", level, fmt.Sprintf("%d dead, %d live; %s", table.DeadRows, table.LiveRows, when),
		"autovacuum is too slow, or is held back by a transaction (see below); clean up once with: vacuum "+c.eventsTable())
}

// checkEvents checks whether there are events that are DEAD, paused, late, or will never be due, and whether the owner is alive.
func (c *checker) checkEvents(ctx context.Context) {
	status, err := admin.ReadStatus(ctx, c.conn, c.opts.Schema)
	if err != nil {
		c.addError("events", err, "")
		return
	}
	if dead := status.Events[event.Dead]; dead > 0 {
		c.add("DEAD events", setup.Warning, fmt.Sprint(dead), "outbox-relay list --status DEAD")
	} else {
		c.addOK("DEAD events", "none")
	}
	if text, remedy := status.OwnerProblem(); text != "" {
		c.add("owner", setup.Warning, text, remedy)
	} else if status.Owner != nil {
		c.addOK("owner", "relay %s, since %s", status.Owner.Name, status.Owner.Since.UTC().Format(time.RFC3339))
	}
	for _, pause := range status.Pauses {
		c.add("pause", setup.Warning, pause.Describe(), pause.ResumeCommand())
	}
	if status.NeverDue > 0 {
		c.add("events never due", setup.Warning, fmt.Sprint(status.NeverDue)+" PENDING with infinity as available_at: no relay sends them",
			"outbox-relay redeliver ID --reason WHY sends one; a producer may also keep them on purpose, to cancel or send them later")
	}
	if lateness := toDuration(status.OldestPendingAgeSeconds); lateness > admin.MaxLateness {
		c.add("oldest waiting event", setup.Warning, "should have been sent "+lateness.Round(time.Second).String()+" ago",
			"outbox-relay list --status PENDING --status PUBLISHING --oldest-first; outbox-relay show ID or the relay's log says why it waits")
	} else {
		c.addOK("oldest waiting event", "none is late by more than %s", admin.MaxLateness)
	}
}

// checkStorageParameters checks whether the table still has the storage parameters that the migrations set, such as fillfactor.
func (c *checker) checkStorageParameters(t *tableState) {
	const check = "storage parameters"
	expected, err := sql.ExpectedDefinitions(c.opts.Schema)
	if err != nil {
		c.addError(check, err, "")
		return
	}
	var altered []string
	for _, option := range expected.Options {
		if !slices.Contains(t.StorageParameters, option) {
			altered = append(altered, option)
		}
	}
	if len(altered) > 0 {
		list := strings.Join(altered, ", ")
		c.add(check, setup.Warning, "not as the migrations set them: "+list,
			fmt.Sprintf("unless this is on purpose: alter table %s set (%s)", c.eventsTable(), list))
		return
	}
	c.addOK(check, "fillfactor and autovacuum are as the migrations set them")
}

// vacuumBlocker is something that keeps vacuum from removing dead rows, such as an open transaction.
type vacuumBlocker struct {
	Kind              string   // "session", "prepared transaction", "replication slot" or "standby"
	Name              string   // the pid of a session, or the name of a prepared transaction, replication slot or standby
	RoleOrState       string   // the database role; for a replication slot, "active" or "unused"
	Activity          string   // state and query of a session; for the other kinds, a description
	LaterTransactions *int64   // number of transactions that have begun after it; nil if unknown
	AgeSeconds        *float64 // how long the transaction has been open; nil if unknown
}

// checkVacuum looks for transactions that are open for too long, and for other things that keep vacuum from removing dead rows.
func (c *checker) checkVacuum(ctx context.Context) {
	const check = "oldest transaction"
	blockers, err := query[vacuumBlocker](ctx, c, c.statements.DoctorHolders, nil)
	if err != nil {
		c.addError(check, err, "")
		return
	}
	healthy := true
	for _, b := range blockers {
		isTooOld := toDuration(b.AgeSeconds) > c.maxTransactionAge
		if !isTooOld && (b.LaterTransactions == nil || *b.LaterTransactions < maxLaterTransactions) {
			continue
		}
		healthy = false
		age := ""
		if b.AgeSeconds != nil {
			age = ", open for " + toDuration(b.AgeSeconds).Round(time.Second).String()
		}
		name := b.Kind + " " + b.Name
		remedy := map[string]string{
			"session": "have its client end the transaction; or, if its work may be lost, which ends a backup, too: " +
				"select pg_terminate_backend(" + b.Name + ")",
			"prepared transaction": "have its transaction manager end it; only that knows whether it has to be committed or rolled back",
			"replication slot": "start its standby or subscriber; only if that is gone for good, because it could never catch up afterwards: " +
				"select pg_catalog.pg_drop_replication_slot('" + b.Name + "')",
			"standby": "end the long query on the standby, or set hot_standby_feedback to off there",
		}[b.Kind]
		if b.Kind == "session" {
			name = "pid " + b.Name
		}
		c.add(check, setup.Warning, fmt.Sprintf("%s (%s)%s keeps vacuum from removing deleted rows: %s", name, b.RoleOrState, age, b.Activity), remedy)
	}
	if healthy {
		c.addOK(check, "nothing has held back vacuum for longer than %s", c.maxTransactionAge)
	}
}

// checkRelays lists the connected relays.
func (c *checker) checkRelays(ctx context.Context) {
	const check = "relays"
	relays, err := admin.ConnectedRelays(ctx, c.conn, c.opts.Schema)
	if err != nil {
		c.addError(check, err, "")
		return
	}
	var names []string
	for _, r := range relays {
		names = append(names, r.Name)
	}
	if len(names) == 0 {
		c.add(check, setup.Warning, "none is connected", "start one: outbox-relay run")
		return
	}
	c.addOK(check, "%d connected: %s", len(names), strings.Join(names, ", "))
}

// checkReturnedEvents looks for events that RabbitMQ has returned because no queue was bound. It can't check the bindings directly, because
// only RabbitMQ's management API lists them, and a test message would reach consumers.
func (c *checker) checkReturnedEvents(ctx context.Context) {
	const check = "bindings"
	o, err := admin.New(c.conn, c.opts.Schema)
	if err != nil {
		c.addError(check, err, "")
		return
	}
	list, err := o.List(ctx, admin.FilterParams{
		Status: []string{"FAILED", "DEAD"}, Outcome: event.Returned.String(),
	}, admin.PageRequest{Limit: 100})
	switch {
	case err != nil:
		c.addError(check, err, "")
	case len(list.Events) > 0:
		count, reason := fmt.Sprint(len(list.Events)), "the reason was not saved"
		if list.Next != "" {
			count += " or more"
		}
		if e := list.Events[0].LastError; e != nil {
			reason = *e
		}
		c.add(check, setup.Warning, fmt.Sprintf("%s of the events that are FAILED or DEAD were returned by RabbitMQ: %s", count, reason),
			"create the queue that the error names, or bind one to the exchange; then the relay sends the FAILED events by itself; for the DEAD ones: "+
				"outbox-relay redeliver --status DEAD --outcome returned --reason WHY")
	default:
		c.addOK(check, "no event is FAILED or DEAD because no queue was bound; only sending an event shows whether a queue is bound now")
	}
}

// toDuration converts seconds to a duration. The result is 0 if seconds is nil.
func toDuration(seconds *float64) time.Duration {
	if seconds == nil {
		return 0
	}
	return event.ToDuration(*seconds)
}
