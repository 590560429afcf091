package scanner

import (
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
)

// The server's messages may be in another language (lc_messages). These severities are Russian.
func TestOutagesAreKnownInAnyLanguage(t *testing.T) {
	t.Parallel()
	ends := &pgconn.PgError{Severity: "ВАЖНО", SeverityUnlocalized: "FATAL", Code: "XX000"}
	refuses := &pgconn.PgError{Severity: "ОШИБКА", SeverityUnlocalized: "ERROR", Code: "P0001"}
	if IsRefusal(ends) {
		t.Error("an error that ends the session is taken for an event's fault")
	}
	if !IsRefusal(refuses) {
		t.Error("an event's fault is taken for an outage")
	}
}
