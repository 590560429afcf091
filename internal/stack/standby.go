package stack

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
)

// MakeStandbyOf turns this stack's PostgreSQL into a hot standby of the one in primary. It replaces the data of this PostgreSQL with a copy
// of the primary's. After that the standby receives all changes from the primary. `select pg_promote()` makes the standby a primary. Both
// servers are stopped while the data is copied.
func (s *Stack) MakeStandbyOf(ctx context.Context, primary *Stack) error {
	if err := errors.Join(s.Postgres.Stop(ctx), primary.Postgres.Stop(ctx)); err != nil {
		return err
	}
	data := filepath.Join(s.Dir, "postgres")
	if err := os.RemoveAll(data); err != nil {
		return fmt.Errorf("removing the standby's own data: %w", err)
	}
	source := filepath.Join(primary.Dir, "postgres")
	if out, err := exec.CommandContext(ctx, "cp", "-a", source, data).CombinedOutput(); err != nil {
		return fmt.Errorf("copying the primary's data: %w\n%s", err, out)
	}
	for file, text := range map[string]string{
		"standby.signal":       "",
		"postgresql.auto.conf": fmt.Sprintf("primary_conninfo = '%s'\n", primary.DatabaseURL),
	} {
		if err := writeFile(filepath.Join(data, file), text, s.Postgres.user); err != nil {
			return fmt.Errorf("configuring the standby: %w", err)
		}
	}
	return errors.Join(primary.Postgres.Start(ctx), s.Postgres.Start(ctx))
}
