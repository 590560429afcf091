package doctor

import (
	"context"
	"slices"

	"github.com/outbox-relay/outbox-relay/internal/admin"
	"github.com/outbox-relay/outbox-relay/sql"
)

// FindProblems checks the set-up of the database, both for the roles of the given relays and for the current role. It also compares the
// routing of the relays. It returns only findings that are not OK.
func FindProblems(ctx context.Context, db sql.Database, schema string, relays []admin.ConnectedRelay) ([]Finding, error) {
	anyRelayListens := slices.ContainsFunc(relays, func(r admin.ConnectedRelay) bool { return r.Report == nil || r.Report.Wake == "notify" })
	found, err := CheckSetup(ctx, db, schema, anyRelayListens)
	if err != nil {
		return nil, err
	}
	found = slices.DeleteFunc(found, func(f Finding) bool { return f.MattersOnlyToRelays })
	if roles := admin.Roles(relays); len(roles) > 0 {
		relayFindings, err := CheckSetup(ctx, db, schema, anyRelayListens, roles...)
		if err != nil {
			return nil, err
		}
		found = append(found, relayFindings...)
	}
	found = append(found, CheckRouting(relays))
	// An error must not hide the other findings, which may explain it. The command doctor reports it.
	if f, err := new(SequenceCheck).Run(ctx, db, schema); err == nil {
		found = append(found, f)
	}
	problems := []Finding{}
	for _, f := range found {
		if f.Level != OK && !slices.Contains(problems, f) {
			problems = append(problems, f)
		}
	}
	return problems, nil
}
