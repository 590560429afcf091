// Package consumer_test tests a consumer in any language. It starts a command, and looks only at the database, at
// RabbitMQ, at the calls of a payment service, and at the log. README.md says what the command has to do.
package consumer_test

import (
	"context"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"sync"
	"syscall"
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/outbox-relay/outbox-relay/internal/stack"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

func TestMain(m *testing.M) { stacktest.VerifyTestMain(m) }

// checks are independent of each other. The longest come first, so that the others run beside them.
var checks = []struct {
	name string
	run  func(*env)
}{
	{"two processes without PostgreSQL cost at most two deliveries", checkBothLoseDatabase},
	{"a process without PostgreSQL leaves the queue to another", checkActiveLosesDatabase},
	{"a held key delays no other and may use a long timeout", checkHeldKey},
	{"a short consumer timeout keeps the order", checkConsumerTimeout},
	{"a silent connection to PostgreSQL is replaced", checkSilentDatabase},
	{"a silent connection to RabbitMQ is replaced", checkSilentBroker},
	{"an unavailable service costs no attempt and keeps the order", checkUnavailableService},
	{"only the event that kills the process is given up", checkDeadlyEvent},
	{"several queues keep the order", checkSeveralQueues},

	{"an event that arrives three times has one effect", checkDuplicates},
	{"a failing event is retried after growing pauses and keeps its place", checkRetries},
	{"poison is given up and its key goes on", func(e *env) { checkGivingUp(e, poison) }},
	{"a body that is no JSON is given up", func(e *env) { checkGivingUp(e, garbled) }},
	{"a message without a UUID is given up", checkForeignMessages},
	{"a handler that exceeds the timeout has failed", checkHandlerTimeout},
	{"old inbox rows are pruned and recent ones are kept", checkPruning},

	{"slow handlers run on all workers at once", checkWorkers},
	{"retries get at most half of the workers", checkRetriesLeaveWorkers},
	{"retries share a single worker with new events", checkRetriesShareOneWorker},
	{"a full prefetch is logged", checkFullPrefetch},

	{"PostgreSQL ends the connection during a handler", checkEndedSession},
	{"PostgreSQL is unreachable for a while", checkDatabaseOutage},
	{"it works behind pgbouncer", checkPooler},
	{"the connection to RabbitMQ is cut during a handler", checkCutBrokerConnection},
	{"RabbitMQ is unreachable for a while", checkBrokerOutage},
	{"another process takes over after SIGKILL", func(e *env) { checkHandover(e, syscall.SIGKILL) }},
	{"another process takes over after SIGTERM", func(e *env) { checkHandover(e, syscall.SIGTERM) }},

	{"both queues have the right arguments", checkQueueArguments},
	{"a dead letter survives 25 requeues", checkRequeuedDeadLetter},
	{"a cancelled subscription is logged and renewed", checkCancelledSubscription},
}

// concurrentChecks is the number of checks that run at once for one consumer. They mostly wait. So they run in
// goroutines, and do not call t.Parallel, which would allow only one for each CPU.
const concurrentChecks = 3

// userCommand is the command that `make test-consumer` was given, if any.
var userCommand = os.Getenv("OUTBOX_TEST_CONSUMER")

// TestConsumers tests userCommand, or else the consumers in the folder examples.
//
//test:slow needs Python, Node.js and pgbouncer, and waits for retries and outages
func TestConsumers(t *testing.T) {
	// A consumer has its own process group, which Ctrl-C does not reach. So the signal has to end it through ctx.
	ctx, stop := signal.NotifyContext(t.Context(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	timeoutBroker := sync.OnceValues(func() (*stack.Stack, error) { return startTimeoutBroker(ctx, t) })
	newSuite := func(t *testing.T, dir string) *suite {
		return &suite{t: t, ctx: ctx, dir: dir, postgresURL: startPostgres(t), timeoutBroker: timeoutBroker}
	}
	if userCommand != "" {
		newSuite(t, os.Getenv("OUTBOX_TEST_CONSUMER_DIR")).checkAll(userCommand)
		return
	}
	var languages sync.WaitGroup
	defer languages.Wait()
	for _, language := range []struct {
		name            string
		dir             func(*testing.T) string
		charge, minimal string // the commands of the two examples
	}{
		{"Go", buildGoExamples, "./charge", "./consumer"},
		{"Python", examplesInPython, debianPython + " -B charge.py", debianPython + " -B billing.py"},
		{"TypeScript", checkTypeScriptTypes, "NODE_COMPILE_CACHE=cache node charge.ts", "node billing.ts"},
	} {
		languages.Go(func() {
			t.Run(language.name, func(t *testing.T) {
				s := newSuite(t, language.dir(t))
				s.checkAll(language.charge)
				s.check("the minimal example works", language.minimal, checkDuplicates)
			})
		})
	}
}

// suite contains the things that all checks of one consumer share.
type suite struct {
	t             *testing.T
	ctx           context.Context              // done after Ctrl-C
	dir           string                       // the folder in which commands are started
	postgresURL   string                       // see startPostgres
	timeoutBroker func() (*stack.Stack, error) // see startTimeoutBroker; the first call starts it
}

// checkAll runs all checks on a command, unless the first shows that it does not work at all.
func (s *suite) checkAll(command string) {
	if !s.check("it starts and handles an event", command, checkStart) {
		return
	}
	var running errgroup.Group
	running.SetLimit(concurrentChecks)
	for _, c := range checks {
		running.Go(func() error {
			s.check(c.name, command, c.run)
			return nil
		})
	}
	_ = running.Wait()
}

// check runs a check as a subtest, and returns false if it fails. After each check the queues have to become empty, and
// each good order has to get one invoice, in the order of its key.
func (s *suite) check(name, command string, check func(*env)) bool {
	return s.t.Run(name, func(t *testing.T) {
		must(t, context.Cause(s.ctx))
		e := newEnv(t, s, command)
		defer e.checkInvoices()
		check(e)
		e.awaitInvoices()
		e.awaitEmptyQueues()
	})
}

// debianPython is the Python for which Debian's packages are installed.
const debianPython = "/usr/bin/python3"

// buildGoExamples returns a folder with the programs of examples/service that consume.
func buildGoExamples(t *testing.T) string {
	dir := t.TempDir()
	run(t, "../../examples/service", "go", "build", "-o", dir, "./charge", "./consumer")
	return dir
}

func examplesInPython(*testing.T) string { return "../../examples/python" }

// typeScriptDir returns a copy of examples/typescript in which the packages are installed.
func typeScriptDir(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	files, err := filepath.Glob("../../examples/typescript/*.*") // without node_modules
	must(t, err)
	run(t, ".", "cp", append(files, dir)...)
	run(t, dir, "npm", "ci", "--no-audit", "--no-fund", "--prefer-offline")
	return dir
}

// checkTypeScriptTypes is like typeScriptDir, but also runs the type checker.
func checkTypeScriptTypes(t *testing.T) string {
	dir := typeScriptDir(t)
	run(t, dir, "npm", "run", "check")
	return dir
}

// run runs a program in dir, and ends the test if it fails.
func run(t *testing.T, dir, program string, args ...string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Dir = dir
	if output, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, output)
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
