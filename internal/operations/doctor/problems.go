package doctor

import (
	"context"
	"slices"

	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
	"github.com/outbox-relay/outbox-relay/internal/setup"
	"github.com/outbox-relay/outbox-relay/sql"
)

// FindProblems checks the set-up of the database, both for the roles of the given relays and for the current role. It returns only
// findings that are not OK.
func FindProblems(ctx context.Context, db sql.Database, schema string, relays []admin.ConnectedRelay) ([]setup.Finding, error) {
	anyRelayListens := slices.ContainsFunc(relays, func(r admin.ConnectedRelay) bool { return r.Report == nil || r.Report.Wake == "notify" })
	found, err := setup.Check(ctx, db, schema, anyRelayListens)
	if err != nil {
		return nil, err
	}
	found = slices.DeleteFunc(found, func(f setup.Finding) bool { return f.MattersOnlyToRelays })
	if roles := admin.Roles(relays); len(roles) > 0 {
		relayFindings, err := setup.Check(ctx, db, schema, anyRelayListens, roles...)
		if err != nil {
			return nil, err
		}
		found = append(found, relayFindings...)
	}
	// An error must not hide the other findings, which may explain it. The command doctor reports it.
	if f, err := setup.CheckSequence(ctx, db, schema); err == nil {
		found = append(found, f)
	}
	problems := []setup.Finding{}
	for _, f := range found {
		if f.Level != setup.OK && !slices.Contains(problems, f) {
			problems = append(problems, f)
		}
	}
	return problems, nil
}

// checkSetup calls setup.Check for the database roles of the connected relays, or for the current role if no relay is connected.
func (c *checker) checkSetup(ctx context.Context) {
	relays, _ := admin.ConnectedRelays(ctx, c.conn, c.opts.Schema) // checkRelays reports the error
	findings, err := setup.Check(ctx, c.conn, c.opts.Schema, c.opts.ListenConfig != nil && !c.schemaIsNewer, admin.Roles(relays)...)
	if err != nil {
		c.addError("set-up", err, "")
		return
	}
	for _, f := range findings {
		if len(relays) > 0 || !f.MattersOnlyToRelays {
			c.findings = append(c.findings, f)
		}
		c.notificationsWork = c.notificationsWork && (f.Check != setup.TriggerCheck || f.Level == setup.OK)
	}
}

// checkSequencePosition calls setup.CheckSequence.
func (c *checker) checkSequencePosition(ctx context.Context) {
	f, err := setup.CheckSequence(ctx, c.conn, c.opts.Schema)
	if err != nil {
		c.addError(setup.SequenceCheck, err, "")
		return
	}
	c.findings = append(c.findings, f)
}
