package stacktest

import (
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/outbox-relay/outbox-relay/internal/stack"
)

// PostgresCommand returns a command that runs one of PostgreSQL's programs, such as psql. It takes the program from the server's folder and
// not from PATH, because pg_dump refuses a server that is newer than itself.
func PostgresCommand(tb testing.TB, program string, args ...string) *exec.Cmd {
	tb.Helper()
	bin, err := stack.PostgresBin()
	if err != nil {
		tb.Fatal(err)
	}
	return exec.CommandContext(tb.Context(), filepath.Join(bin, program), args...)
}
