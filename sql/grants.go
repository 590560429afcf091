package sql

import (
	"cmp"
	_ "embed"
	"errors"
	"regexp"
	"strings"

	"github.com/jackc/pgx/v5"
)

//go:embed grants.sql
var grants string

var (
	// schemaPattern matches the schema name "outbox" in grants.sql, so that GrantStatements can replace it by another name. grants.sql is not
	// a template, because psql must be able to execute it unchanged.
	schemaPattern = regexp.MustCompile(`\boutbox(\.| to\b)`)
	// grantPattern matches a GRANT in grants.sql. Its groups are the privileges, the kind of object, the objects and the role.
	grantPattern = regexp.MustCompile(`(?s)\n  grant ([a-z, ]+?) (?:\([^)]*\)\s*)?on (schema |sequence |function |)(.+?)\s+to (outbox_\w+);`)
	// tenantRolePattern matches the roles in grants.sql of which each tenant has its own.
	tenantRolePattern = regexp.MustCompile(`\boutbox_(writer|consumer)\b`)
	// tenantPattern matches the names of tenants. With a longer name, a role would exceed PostgreSQL's limit of 63 bytes.
	tenantPattern = regexp.MustCompile(`^[a-z0-9_]{1,47}$`)
)

// GrantStatements returns the text of grants.sql for a schema. This SQL creates four roles, and grants each the privileges that it needs.
func GrantStatements(schema string) string { return replaceSchema(grants, schema) }

// TenantGrantStatements is like [GrantStatements], but the roles of producers and consumers are outbox_writer_TENANT and
// outbox_consumer_TENANT. The roles of relays and operators are the same for all tenants. If the tenant's name is invalid, it returns an
// error whose text begins with "must".
func TenantGrantStatements(schema, tenant string) (string, error) {
	if !tenantPattern.MatchString(tenant) {
		return "", errors.New("must have 1 to 47 lower-case letters, digits and underscores")
	}
	return replaceSchema(tenantRolePattern.ReplaceAllString(grants, "${0}_"+tenant), schema), nil
}

// OwnGrantStatements is like [TenantGrantStatements], for a tenant whose name was derived from that of the schema, and not chosen by a person.
// The SQL fails if the tenant's roles are in use for another outbox, because that may be a different tenant's.
func OwnGrantStatements(schema, tenant string) (string, error) {
	statements, err := TenantGrantStatements(schema, tenant)
	if err != nil {
		return "", err
	}
	const createRoles = "  foreach name in array"
	data := templateData(schema)
	data["tenant"] = tenant
	return strings.Replace(statements, createRoles, render("require_unshared_roles.sql", data)+createRoles, 1), nil
}

func replaceSchema(statements, schema string) string {
	name := strings.ReplaceAll(pgx.Identifier{schema}.Sanitize(), "$", "$$")
	return schemaPattern.ReplaceAllString(statements, name+"$1")
}

// Grant is a privilege on one object that a role needs.
type Grant struct {
	Role      string
	Privilege string // such as select or insert
	Kind      string // the kind of the object: schema, table, sequence or function
	Object    string // the name of the object, without the schema
}

// Grants returns the privileges that [GrantStatements] grants, one by one.
func Grants() []Grant {
	var all []Grant
	for _, match := range grantPattern.FindAllStringSubmatch(grants, -1) {
		kind := cmp.Or(strings.TrimSpace(match[2]), "table")
		for object := range strings.FieldsSeq(strings.ReplaceAll(match[3], ",", " ")) { // the list may have several lines
			for privilege := range strings.SplitSeq(match[1], ", ") {
				all = append(all, Grant{Role: match[4], Privilege: privilege, Kind: kind, Object: strings.TrimPrefix(object, "outbox.")})
			}
		}
	}
	return all
}
