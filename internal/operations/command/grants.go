package command

import (
	"io"

	"github.com/outbox-relay/outbox-relay/internal/config"
	"github.com/outbox-relay/outbox-relay/sql"
)

// AfterApply checks --tenant. An empty name is an error, so that an unset variable in a script does not select the shared roles. Kong calls
// AfterApply after parsing.
func (c *MigrateCommand) AfterApply(l *config.Loader) error {
	if c.Tenant == nil {
		return nil
	}
	if !c.Grants {
		l.AddProblem("tenant", *c.Tenant, "needs --grants")
	} else if _, err := sql.TenantGrantStatements(c.Schema, *c.Tenant); err != nil {
		l.AddProblem("tenant", *c.Tenant, err.Error())
	}
	return nil
}

// printGrants writes the output of --grants to w.
func (c *MigrateCommand) printGrants(w io.Writer, schema string) (err error) {
	statements := sql.GrantStatements(schema)
	if c.Tenant != nil {
		if statements, err = sql.TenantGrantStatements(schema, *c.Tenant); err != nil {
			return err
		}
	}
	_, err = io.WriteString(w, statements)
	return err
}
