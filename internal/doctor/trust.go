package doctor

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/sql"
)

// checkExposures checks that no untrusted role can put code into the outbox.
func (c *checker) checkExposures(ctx context.Context) {
	const check = "untrusted roles"
	exposures, err := sql.FindExposures(ctx, c.conn, c.opts.Schema)
	switch {
	case err != nil:
		c.addError(check, err, "")
	case len(exposures) > 0:
		e := sql.JoinExposures(exposures)
		c.add(check, Warning, e.Text, e.Remedy)
	default:
		c.addOK(check, "none may put code into the outbox")
	}
}

// checkSchemaCreators checks that no untrusted role may create schemas. If an outbox is dropped, such a role could create a schema with the
// same name before the relay of a pattern has noticed.
func (c *checker) checkSchemaCreators(ctx context.Context) {
	const check = "creators of schemas"
	found, err := sql.QueryAll(ctx, c.conn, c.statements.DoctorSchemaCreators, nil, pgx.RowToStructByName[sql.Exposure])
	switch {
	case err != nil:
		c.addError(check, err, "")
	case len(found) > 0:
		e := sql.JoinExposures(found)
		c.add(check, Warning, e.Text+", and so could replace an outbox at the moment when you drop or rename it",
			"stop the relays before you do that, or: "+e.Remedy)
	default:
		c.addOK(check, "only trusted roles may create schemas")
	}
}
