package dispatcher

import (
	"io"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/jackc/pgx/v5/pgconn"
)

// The name of the server begins to lead to a standby: first the connections break, and then the new ones can't write.
func TestOutageLogsEachNewCauseOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		o := outage{log: slog.New(slog.NewTextHandler(&log, nil))}
		readOnly := &pgconn.PgError{Code: "25006", Message: "read-only transaction"}
		for range 3 {
			o.wait(t.Context(), io.ErrUnexpectedEOF)
			o.wait(t.Context(), readOnly)
		}
		if said := log.String(); strings.Count(said, "unexpected EOF") != 1 || strings.Count(said, "read-only transaction") != 1 {
			t.Errorf("the log has:\n%s", said)
		}
	})
}
