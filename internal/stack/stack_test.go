package stack_test

import (
	"context"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	amqp "github.com/rabbitmq/amqp091-go"
	"go.uber.org/goleak"

	"github.com/outbox-relay/outbox-relay/internal/stack"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func start(t *testing.T, o stack.Options) *stack.Stack {
	t.Helper()
	o.NoFsync, o.Log = true, t.Output()
	s, err := stack.Start(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
	return s
}

//test:slow starts a RabbitMQ of its own
func TestStackLeavesNothing(t *testing.T) {
	s := start(t, stack.Options{})
	useDatabase(t, s)
	useBroker(t, s)
	if len(processesUnder(t, s.Dir)) < 3 {
		t.Fatalf("too few processes of the stack, so the following checks would prove nothing: %q", processesUnder(t, s.Dir))
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	if left := processesUnder(t, s.Dir); len(left) > 0 {
		t.Errorf("left running: %q", left)
	}
	if _, err := os.Stat(s.Dir); !os.IsNotExist(err) {
		t.Errorf("%s is left: %v", s.Dir, err)
	}
	for _, raw := range []string{s.DatabaseURL, s.AMQPURL} {
		u, _ := url.Parse(raw)
		if conn, err := net.Dial("tcp", u.Host); err == nil {
			_ = conn.Close()
			t.Errorf("%s still answers", u.Host)
		}
	}
}

func TestServerComesBackOnTheSameData(t *testing.T) {
	s := start(t, stack.Options{NoRabbitMQ: true}) // integration_test restarts RabbitMQ
	ctx := t.Context()
	execute(t, s, "create table kept ()")
	for _, end := range []func() error{s.Postgres.Kill, func() error { return s.Postgres.Stop(ctx) }} {
		if err := end(); err != nil {
			t.Fatal(err)
		}
		if s.Postgres.PID() != 0 {
			t.Fatal("there is a PID after the end")
		}
		if err := s.Postgres.Start(ctx); err != nil {
			t.Fatal(err)
		}
	}
	execute(t, s, "select from kept")
}

func TestFrozenServerIsKilledToo(t *testing.T) {
	s := start(t, stack.Options{NoRabbitMQ: true})
	if err := s.Postgres.Freeze(); err != nil {
		t.Fatal(err)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	if left := processesUnder(t, s.Dir); len(left) > 0 {
		t.Errorf("left running: %q", left)
	}
}

func TestCancelledStartLeavesNothing(t *testing.T) {
	t.Setenv("TMPDIR", t.TempDir())
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := stack.Start(ctx, stack.Options{}); err == nil {
		t.Fatal("no error")
	}
	if left, _ := filepath.Glob(filepath.Join(os.TempDir(), "*")); len(left) > 0 {
		t.Errorf("left: %q", left)
	}
}

func execute(t *testing.T, s *stack.Stack, sql string) {
	t.Helper()
	conn, err := pgx.Connect(t.Context(), s.DatabaseURL)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close(t.Context()) }()
	if _, err := conn.Exec(t.Context(), sql); err != nil {
		t.Fatal(err)
	}
}

func useDatabase(t *testing.T, s *stack.Stack) {
	t.Helper()
	execute(t, s, "create table t as select 1")
}

func useBroker(t *testing.T, s *stack.Stack) {
	t.Helper()
	conn, err := amqp.Dial(s.AMQPURL)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	ch, err := conn.Channel()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := ch.QueueDeclare("q", true, false, false, false, amqp.Table{"x-queue-type": "quorum"}); err != nil {
		t.Fatal(err)
	}
}

// processesUnder returns the command lines of all processes whose working directory is in dir, even if their parents have ended.
func processesUnder(t *testing.T, dir string) []string {
	t.Helper()
	if _, err := os.Stat("/proc/self/cwd"); err != nil {
		t.Skip("needs Linux's /proc")
	}
	var found []string
	links, _ := filepath.Glob("/proc/[0-9]*/cwd")
	for _, link := range links {
		if cwd, err := os.Readlink(link); err == nil && strings.HasPrefix(cwd, dir) {
			name, _ := os.ReadFile(filepath.Join(filepath.Dir(link), "cmdline"))
			found = append(found, string(name))
		}
	}
	return found
}
