package stack

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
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

// StartSynchronousStandby makes each commit of this stack's PostgreSQL wait until a standby has written it to disk. The standby is
// pg_receivewal, at a distance of roundTrip. Call stop before Close; commits then no longer wait.
func (s *Stack) StartSynchronousStandby(ctx context.Context, roundTrip time.Duration) (stop func() error, err error) {
	bin, err := PostgresBin()
	if err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp(s.Dir, "wal-")
	if err != nil {
		return nil, err
	}
	proxyURL, stopProxy, err := StartDelayingProxy(s.DatabaseURL, roundTrip)
	if err != nil {
		return nil, err
	}
	standby := &Server{
		name: "pg_receivewal",
		newCommand: func() *exec.Cmd {
			cmd := exec.Command(filepath.Join(bin, "pg_receivewal"), "--synchronous", "--directory="+dir, "--dbname="+proxyURL)
			cmd.Env = environment()
			return cmd
		},
		checkReady: func(ctx context.Context) error {
			return s.execute(ctx, `do $$ begin assert exists (select from pg_stat_replication where sync_state = 'sync'); end $$`)
		},
		shutdownSignal: syscall.SIGINT,
		orphanSignal:   syscall.SIGKILL,
		logFile:        filepath.Join(s.Dir, "pg_receivewal.log"),
	}
	stop = func() error {
		defer stopProxy()
		err := s.execute(context.WithoutCancel(ctx), "alter system reset synchronous_standby_names", "select pg_reload_conf()")
		return errors.Join(err, standby.Kill(), os.RemoveAll(dir))
	}
	if err = s.execute(ctx, "alter system set synchronous_standby_names = 'pg_receivewal'", "select pg_reload_conf()"); err == nil {
		err = standby.Start(ctx)
	}
	if err != nil {
		return nil, errors.Join(err, stop())
	}
	return stop, nil
}

// execute runs statements on a new connection to PostgreSQL, each in a transaction of its own.
func (s *Stack) execute(ctx context.Context, statements ...string) error {
	conn, err := pgx.Connect(ctx, s.DatabaseURL)
	if err != nil {
		return err
	}
	for _, statement := range statements {
		if _, err = conn.Exec(ctx, statement); err != nil {
			break
		}
	}
	return errors.Join(err, conn.Close(ctx))
}
