package sql

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
)

// IsPattern reports whether a name stands for many schemas. In a pattern, * matches any text, and no other character is special.
func IsPattern(schema string) bool { return strings.Contains(schema, "*") }

// Matches reports whether a schema matches a pattern, or is equal to it.
func Matches(pattern, schema string) bool {
	return regexp.MustCompile("^" + strings.ReplaceAll(regexp.QuoteMeta(pattern), `\*`, ".*") + "$").MatchString(schema)
}

// FindSchemas returns the sorted names of the schemas that match a pattern, whether they contain an outbox or not. It leaves out
// PostgreSQL's own schemas, and names that an outbox can't have.
func FindSchemas(ctx context.Context, conn *pgx.Conn, pattern string) ([]string, error) {
	like := strings.NewReplacer(`\`, `\\`, "%", `\%`, "_", `\_`, "*", "%").Replace(pattern)
	schemas, err := QueryAll(ctx, conn, ForDatabase().FindSchemas, pgx.StrictNamedArgs{"pattern": like}, pgx.RowTo[string])
	if err != nil {
		return nil, fmt.Errorf("looking for schemas that match %q: %w", pattern, err)
	}
	return slices.DeleteFunc(schemas, func(name string) bool { return CheckSchemaName(name) != nil || IsPattern(name) }), nil
}
