package stack

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
)

// startPostgres creates a PostgreSQL cluster in the stack's folder, and starts it.
func (s *Stack) startPostgres(ctx context.Context, o Options) error {
	began := time.Now()
	bin, err := PostgresBin()
	if err != nil {
		return err
	}
	bin = cmp.Or(o.PostgresBin, bin)
	user, err := serverUser("postgres")
	if err != nil {
		return fmt.Errorf("PostgreSQL refuses to run as root: %w", err)
	}
	data := filepath.Join(s.Dir, "postgres")
	if err := mkdir(data, user); err != nil {
		return err
	}
	initdb := exec.CommandContext(ctx, filepath.Join(bin, "initdb"), "--pgdata="+data, "--username=postgres",
		"--auth=trust", "--encoding=UTF8", "--locale=C", "--no-sync", "--no-instructions")
	initdb.Dir, initdb.Env = data, environment()
	initdb.SysProcAttr = processAttributes(user, 0)
	if out, err := initdb.CombinedOutput(); err != nil {
		return fmt.Errorf("creating a PostgreSQL cluster with %s: %w\n%s", initdb.Path, err, out)
	}

	clock, err := fakeClock(o.ClockOffset)
	if err != nil {
		return err
	}

	var port int
	password := rand.Text() // PostgreSQL does not ask for it, but tests check that no log contains it
	server := &Server{
		name: "PostgreSQL",
		newCommand: func() *exec.Cmd {
			settings := []string{
				"listen_addresses=127.0.0.1", "port=" + strconv.Itoa(port), "unix_socket_directories=",
				"max_connections=200", "max_prepared_transactions=10",
				"dynamic_shared_memory_type=mmap", // files in Dir, because files in /dev/shm would stay after a SIGKILL
				"fsync=" + onOff(!o.NoFsync), "full_page_writes=" + onOff(!o.NoFsync),
			}
			if o.Instrumented {
				settings = append(settings, "wal_level=logical")
				if module := "pg_stat_statements"; hasModule(bin, module) {
					settings = append(settings, "shared_preload_libraries="+module)
				}
			}
			cmd := exec.Command(filepath.Join(bin, "postgres"), "-D", data)
			for _, setting := range settings {
				cmd.Args = append(cmd.Args, "-c", setting)
			}
			cmd.Dir, cmd.Env = data, environment(clock...)
			return cmd
		},
		checkReady: func(ctx context.Context) error {
			conn, err := pgx.Connect(ctx, s.DatabaseURL)
			if err != nil {
				return err
			}
			s.Postgres.version, _, _ = strings.Cut(conn.PgConn().ParameterStatus("server_version"), " ")
			return conn.Close(ctx)
		},
		user:           user,
		shutdownSignal: syscall.SIGINT,  // fast shutdown
		orphanSignal:   syscall.SIGQUIT, // immediate shutdown, which removes the shared memory
		logFile:        filepath.Join(s.Dir, "postgres.log"),
	}
	s.Postgres = server
	err = server.firstStart(ctx, func() error {
		port, err = FreePort()
		s.DatabaseURL = fmt.Sprintf("postgres://postgres:%s@127.0.0.1:%d/postgres?sslmode=disable", password, port)
		return err
	})
	if err != nil {
		return err
	}
	fmt.Fprintf(o.Log, "PostgreSQL %s is up at %s (%.1f s)\n", server.version, s.DatabaseURL, time.Since(began).Seconds())
	return nil
}

// PostgresBin returns the folder with PostgreSQL's programs: POSTGRES_BIN if it is set, or else installedPostgresBin.
func PostgresBin() (string, error) {
	if bin := os.Getenv("POSTGRES_BIN"); bin != "" {
		return bin, nil
	}
	return installedPostgresBin()
}

// installedPostgresBin returns the folder with the programs of the newest of Debian's packages, which are not in PATH, or else the folder
// of the postgres in PATH.
func installedPostgresBin() (string, error) {
	found, _ := filepath.Glob("/usr/lib/postgresql/*/bin/initdb")
	if len(found) > 0 {
		newest := slices.MaxFunc(found, func(a, b string) int { return majorVersion(a) - majorVersion(b) })
		return filepath.Dir(newest), nil
	}
	if server, err := exec.LookPath("postgres"); err == nil {
		return filepath.Dir(server), nil
	}
	return "", errMissing("postgres", "/usr/lib/postgresql/*/bin")
}

// hasModule reports whether the PostgreSQL with its programs in bin has a shared library with the given name.
func hasModule(bin, name string) bool {
	for _, dir := range []string{"../lib", "../lib/postgresql"} { // in Debian's packages, and in an installation from source
		if found, _ := filepath.Glob(filepath.Join(bin, dir, name+".*")); len(found) > 0 {
			return true
		}
	}
	return false
}

// majorVersion returns the version in a path such as /usr/lib/postgresql/15/bin/initdb.
func majorVersion(initdb string) int {
	version, _ := strconv.Atoi(strings.Split(initdb, "/")[4])
	return version
}

// removeSharedMemory removes the small System V shared memory segment with which PostgreSQL locks its data folder. A killed PostgreSQL
// leaves it until its next start. Its id is the last number on the seventh line of postmaster.pid (miscinit.h).
func removeSharedMemory(data string) {
	text, err := os.ReadFile(filepath.Join(data, "postmaster.pid"))
	if err != nil {
		return // PostgreSQL was never started, or has shut down in an orderly way
	}
	if lines := strings.Split(string(text), "\n"); len(lines) > 6 {
		if fields := strings.Fields(lines[6]); len(fields) == 2 {
			_ = exec.Command("ipcrm", "-m", fields[1]).Run()
		}
	}
}

func onOff(on bool) string {
	if on {
		return "on"
	}
	return "off"
}

// fakeClock returns the environment variables for a server whose clock is ahead of the machine's by offset.
func fakeClock(offset time.Duration) ([]string, error) {
	if offset == 0 {
		return nil, nil
	}
	found, _ := filepath.Glob("/usr/lib/*/faketime/libfaketime.so.1")
	if len(found) == 0 {
		return nil, errors.New("ClockOffset needs libfaketime: apt-get install libfaketime")
	}
	return []string{"LD_PRELOAD=" + found[0], fmt.Sprintf("FAKETIME=%+.0f", offset.Seconds()), "FAKETIME_DONT_FAKE_MONOTONIC=1"}, nil
}
