package doctor

import (
	"context"

	"github.com/outbox-relay/outbox-relay/internal/setup"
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
		c.add(check, setup.Warning, e.Text, e.Remedy)
	default:
		c.addOK(check, "none may put code into the outbox")
	}
}

// checkSchemaCreators checks that no untrusted role may create schemas. If an outbox is dropped, such a role could create a schema with the
// same name while a relay still uses it.
func (c *checker) checkSchemaCreators(ctx context.Context) {
	const check = "creators of schemas"
	found, err := query[sql.Exposure](ctx, c, c.statements.DoctorSchemaCreators, nil)
	switch {
	case err != nil:
		c.addError(check, err, "")
	case len(found) > 0:
		e := sql.JoinExposures(found)
		c.add(check, setup.Warning, e.Text+", and so could replace this one if you drop or rename it while a relay runs",
			"stop the relays before you do that, or: "+e.Remedy)
	default:
		c.addOK(check, "only trusted roles may create schemas")
	}
}
