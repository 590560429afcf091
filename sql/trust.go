package sql

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
)

// Relays and commands execute the views, functions and triggers of an outbox with their own rights. So they must trust each role that can
// put code there. They trust their own role and its members, superusers, the owner of the database, and members of the role outbox_owner.
// The owner of the database is not trusted if it is a tenant (fragment/is_administrator.sql).

// Exposure is a way in which an untrusted role could put code into an outbox.
type Exposure struct {
	Text   string // such as "role shop may create objects in schema outbox"
	Remedy string
}

// FindExposures returns the exposures of a schema, or none if it does not exist. It does not check who owns the schema; [ReadVersion] does.
func FindExposures(ctx context.Context, db Database, schema string) ([]Exposure, error) {
	exposures, err := QueryAll(ctx, db, ForDatabase().FindExposures, pgx.StrictNamedArgs{"schema": schema}, pgx.RowToStructByName[Exposure])
	if err != nil {
		return nil, fmt.Errorf("looking for untrusted roles in schema %q: %w", schema, err)
	}
	return exposures, nil
}

// FindLoneOwner returns a problem and its remedy if a schema belongs to a role that only its own logins trust. Such a role can migrate the
// outbox without an error, but a relay with another login then refuses it. The result is nil if all logins trust the owner.
func FindLoneOwner(ctx context.Context, db Database, schema string) (*Exposure, error) {
	owners, err := QueryAll(ctx, db, ForDatabase().FindLoneOwner, pgx.StrictNamedArgs{"schema": schema}, pgx.RowTo[string])
	if err != nil {
		return nil, fmt.Errorf("looking at the owner of schema %q: %w", schema, err)
	}
	if len(owners) == 0 {
		return nil, nil
	}
	return &Exposure{
		Text: "relays and commands with another login than " + owners[0] + " will refuse this outbox, because they do not trust that role",
		Remedy: "unless it is the only login, or a tenant: grant outbox_owner to " + owners[0] +
			" (if that role is missing: create role outbox_owner; docs/setup.md, \"Trusted roles\")",
	}, nil
}

// JoinExposures returns one text and one remedy for several exposures.
func JoinExposures(exposures []Exposure) Exposure {
	var texts, remedies []string
	for _, e := range exposures {
		texts = append(texts, e.Text)
		if !slices.Contains(remedies, e.Remedy) {
			remedies = append(remedies, e.Remedy)
		}
	}
	return Exposure{strings.Join(texts, "; "), strings.Join(remedies, "; ")}
}

// CheckMatch returns a *SchemaError if a pattern must not serve a schema that it matches, because the schema has an untrusted owner or an
// [Exposure]. A pattern is stricter than a name, because nobody has chosen the schema, and because its relay reaches other tenants, too.
func CheckMatch(ctx context.Context, db Database, schema string) error {
	if err := CheckOwner(ctx, db, schema); err != nil {
		return err
	}
	exposures, err := FindExposures(ctx, db, schema)
	if len(exposures) == 0 {
		return err
	}
	e := JoinExposures(exposures)
	return refuse(schema, "is skipped, because %s; to fix it: %s (docs/setup.md, \"Trusted roles\")", e.Text, e.Remedy)
}

// CheckOwner returns a *SchemaError if a schema must be left alone, for example because its owner is not trusted. It is the part of
// [ReadVersion] that needs no privilege and waits for no lock.
func CheckOwner(ctx context.Context, db Database, schema string) error {
	_, err := inspectSchema(ctx, db, schema)
	return err
}

// untrustedOwner is the format of a refusal. Its argument is the quoted name of a role.
const untrustedOwner = "is not used, because it belongs to role %s, whose code would run with the rights of your login. If %[1]s is no tenant, " +
	"and you trust it with all outboxes: grant outbox_owner to %[1]s (if that role is missing: create role outbox_owner). Otherwise log in as " +
	"%[1]s itself, not with SET ROLE, or move the outbox. The owner of the database counts as a tenant while it has a role " +
	"outbox_writer_TENANT or outbox_consumer_TENANT: if it is no tenant, revoke that role (docs/setup.md, \"Trusted roles\")"
