package doctor

import (
	"context"
	"fmt"
	"log/slog"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/internal/setup"
	"github.com/outbox-relay/outbox-relay/internal/stack"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	"github.com/outbox-relay/outbox-relay/publisher"
	"github.com/outbox-relay/outbox-relay/sql"
)

func TestMain(m *testing.M) { stacktest.VerifyTestMain(m) }

// testEnv is the environment of a test: a database with an outbox.
type testEnv struct {
	tb   testing.TB
	conn *pgx.Conn
	url  string
	o    Options

	database *pgx.ConnConfig
	broker   publisher.Options
}

func newTestEnv(tb testing.TB) *testEnv {
	tb.Helper()
	env := &testEnv{tb: tb, url: stacktest.NewDatabase(tb)}
	env.conn = env.connect()
	if err := sql.Migrate(tb.Context(), env.conn, "outbox", nil); err != nil {
		tb.Fatal(err)
	}
	env.database, env.o = env.config(env.url), Options{ListenConfig: env.config(env.url), Schema: "outbox"}
	return env
}

// withBroker makes examine check RabbitMQ, too.
func (env *testEnv) withBroker(url string) *testEnv {
	env.broker = publisher.Options{
		URLs: urls(url), Exchange: "outbox", ExchangeType: "topic", RoutingKey: "{{.EventType}}",
		ConfirmTimeout: stacktest.Timeout, Logger: slog.New(slog.DiscardHandler),
	}
	return env
}

// urls returns a function for the URLs in publisher.Options.
func urls(url string) func() ([]string, error) {
	return func() ([]string, error) { return []string{url}, nil }
}

func (env *testEnv) config(url string) *pgx.ConnConfig {
	env.tb.Helper()
	config, err := pgx.ParseConfig(url)
	if err != nil {
		env.tb.Fatal(err)
	}
	config.DefaultQueryExecMode = pgx.QueryExecModeExec
	return config
}

func (env *testEnv) connect() *pgx.Conn {
	env.tb.Helper()
	conn, err := pgx.Connect(env.tb.Context(), env.url)
	if err != nil {
		env.tb.Fatal(err)
	}
	env.tb.Cleanup(func() { _ = conn.Close(context.Background()) })
	return conn
}

func (env *testEnv) exec(statements ...string) {
	env.tb.Helper()
	for _, s := range statements {
		if _, err := env.conn.Exec(env.tb.Context(), s); err != nil {
			env.tb.Fatalf("%s: %v", s, err)
		}
	}
}

func (env *testEnv) examine() []setup.Finding {
	env.tb.Helper()
	conn, err := pgx.ConnectConfig(env.tb.Context(), env.database)
	if err != nil {
		env.tb.Fatal(err)
	}
	defer func() { _ = conn.Close(context.Background()) }()
	findings, err := Examine(env.tb.Context(), conn, env.o, new(NotificationTest))
	if err != nil {
		env.tb.Fatal(err)
	}
	if env.broker.URLs != nil {
		findings = append(findings, ExamineBroker(env.tb.Context(), env.broker)...)
	}
	return findings
}

// want fails the test unless there is a finding of the check with the level, whose text contains text.
func (env *testEnv) want(findings []setup.Finding, check string, level setup.Level, text string) {
	env.tb.Helper()
	if !slices.ContainsFunc(findings, func(f setup.Finding) bool {
		return f.Check == check && f.Level == level && strings.Contains(f.Text, text) && (level != setup.OK || f.Remedy == setup.Remedy{})
	}) {
		env.tb.Errorf("no %s of %s with %q in %+v", level, check, text, findings)
	}
}

func TestHealthy(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t).withBroker(stacktest.NewVhost(t))
	findings := env.examine()
	for _, f := range findings {
		if f.Level != setup.OK && f.Check != "relays" && f.Check != "exchange" && f.Check != "two-phase commit" {
			t.Errorf("%+v", f)
		}
	}
	env.want(findings, "relays", setup.Warning, "no relay is connected")
	env.want(findings, "exchange", setup.Warning, "outbox does not exist yet")
	env.want(findings, "two-phase commit", setup.Warning, "PREPARE TRANSACTION fails") // the test servers allow prepared transactions
	env.want(findings, "notifications", setup.OK, "a test notification arrived")
}

// Citus sets max_prepared_transactions by itself. The test only pretends that it is loaded.
func TestNoWarningAboutCommitsOfCitus(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	env.database.RuntimeParams["citus.version"] = "13.2.0"
	findings := env.examine()
	env.want(findings, "PostgreSQL", setup.OK, "version")
	if slices.ContainsFunc(findings, func(f setup.Finding) bool { return f.Check == "two-phase commit" }) {
		t.Errorf("%+v", findings)
	}
}

// The messages that test the exchange and the confirms must not reach any queue, not even one that is bound for everything.
func TestLeavesNoMessage(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t).withBroker(stacktest.NewVhost(t))
	list, err := env.broker.URLs()
	if err != nil {
		t.Fatal(err)
	}
	conn, err := amqp.Dial(list[0])
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	ch, err := conn.Channel()
	if err != nil {
		t.Fatal(err)
	}
	if err := ch.ExchangeDeclare("outbox", "topic", true, false, false, false, nil); err != nil {
		t.Fatal(err)
	}
	q, err := ch.QueueDeclare("all", true, false, false, false, nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := ch.QueueBind(q.Name, "#", "outbox", false, nil); err != nil {
		t.Fatal(err)
	}
	findings := env.examine()
	env.want(findings, "exchange", setup.OK, "may be published to")
	env.want(findings, "confirms", setup.OK, "returned and confirmed")
	if _, ok, err := ch.Get(q.Name, true); ok || err != nil {
		t.Errorf("a message: %t, %v", ok, err)
	}

	// A user who may write only to the configured exchange can relay events, but can't test the confirms.
	stacktest.SetPermissions(t, list[0], "guest", "^outbox$")
	findings = env.examine()
	env.want(findings, "exchange", setup.OK, "may be published to")
	env.want(findings, "confirms", setup.Failure, "403 ACCESS_REFUSED")
	env.broker.ExchangeType = "fanout"
	env.want(env.examine(), "exchange", setup.Failure, "is not a durable fanout exchange")
}

func TestDrift(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	env.exec("alter table outbox.events disable trigger events_notify",
		"drop trigger events_follow_status on outbox.events",
		"alter table outbox.events disable trigger events_schedule",
		"create or replace function outbox.notify_relays() returns trigger language plpgsql as 'begin return null; end'",
		"drop index outbox.events_due",
		"create index mine on outbox.events (created_at) where status = 'DEAD'",
		"update pg_index set indisvalid = false where indexrelid = 'outbox.events_new'::regclass",
		"alter table outbox.events set (fillfactor = 100)")
	findings := env.examine()
	env.want(findings, "notify trigger", setup.Failure, "disabled")
	for _, text := range []string{
		"trigger events_follow_status is missing", "trigger events_schedule is disabled", "function notify_relays was altered",
		"index events_due is missing", "index events_new is disabled or invalid",
	} {
		env.want(findings, "definitions", setup.Failure, text)
	}
	env.want(findings, "definitions", setup.Warning, "mine depends on status, which every claim changes")
	env.want(findings, "definitions", setup.Warning, "fillfactor=80")
}

// A statement sees the catalogs as of its snapshot, but functions such as pg_get_indexdef see the present, and return null for an object that
// has just been dropped. The old snapshot of this test makes that race certain.
func TestObjectsAreDroppedDuringTheChecks(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	env.exec("create table outbox.mine ()", "alter table outbox.mine owner to pg_monitor")
	conn := env.connect()
	stacktest.Exec(t, conn, "begin isolation level repeatable read; select 1")
	env.exec("drop index outbox.events_due", "drop trigger events_schedule on outbox.events", "drop table outbox.mine")
	env.o.ListenConfig = nil
	findings, err := Examine(t.Context(), conn, env.o, new(NotificationTest))
	if err != nil || strings.Contains(fmt.Sprint(findings), "NULL") {
		t.Errorf("%+v, %v", findings, err)
	}
	env.want(findings, "definitions", setup.Failure, "index events_due")
	env.want(findings, "definitions", setup.Failure, "trigger events_schedule")
}

// Each of the three ways in the remedy lets a transaction be prepared.
func TestTwoPhaseCommit(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	prepare := func(statements string) error {
		conn := env.connect()
		name := "'" + conn.Config().Database + "'"
		_, err := conn.Exec(t.Context(), "begin;"+statements+"; select outbox.enqueue('a', '1', 'e', '{}'); prepare transaction "+name)
		if err == nil {
			env.exec("commit prepared " + name)
		}
		return err
	}
	if err := prepare(""); err == nil || !strings.Contains(err.Error(), "NOTIFY") {
		t.Errorf("with notifications: %v", err)
	}
	isWarning := func(f setup.Finding) bool { return f.Check == "two-phase commit" }
	findings := env.examine()
	remedy := findings[slices.IndexFunc(findings, isWarning)].Remedy.Text
	if err := prepare(regexp.MustCompile(`set local \S+ = off`).FindString(remedy)); err != nil {
		t.Error(err)
	}

	role := "alter role current_user in database " + env.conn.Config().Database // because other tests use the same role
	env.exec(strings.Replace(regexp.MustCompile(`alter role ROLE .* = off`).FindString(remedy), "alter role ROLE", role, 1))
	if findings = env.examine(); prepare("") != nil || slices.ContainsFunc(findings, isWarning) {
		t.Error("the setting for a role does not help")
	}
	env.want(findings, "notify trigger", setup.Warning, "has outbox_relay.notify=off")
	env.exec(role + " reset all")

	env.exec(regexp.MustCompile(`alter table .*`).FindString(remedy))
	env.o.ListenConfig = nil
	if findings = env.examine(); prepare("") != nil || slices.ContainsFunc(findings, isWarning) {
		t.Error("disabling the trigger does not help")
	}
	env.want(findings, "notify trigger", setup.OK, "is disabled")
}

func TestSessionThatKeepsAWakeUpLockIsNamed(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	for _, statement := range []string{
		"begin; select outbox.enqueue('a', '1', 'e', '{}'); set constraints all immediate",
		"select pg_advisory_lock(x'6f757463'::int, 'outbox.commits'::regclass::int)",
	} {
		keeper := env.connect()
		if _, err := keeper.Exec(t.Context(), statement); err != nil {
			t.Fatal(err)
		}
		env.want(env.examine(), "wake-up locks", setup.Warning, fmt.Sprint("pid ", keeper.PgConn().PID()))
		if _, err := keeper.Exec(t.Context(), "rollback; select pg_advisory_unlock_all()"); err != nil {
			t.Fatal(err)
		}
	}
	env.want(env.examine(), "wake-up locks", setup.OK, "")
}

func TestDeadAndLateEvents(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	env.exec(`insert into outbox.events (aggregate_type, aggregate_id, event_type, payload, status, waits_for, available_at, created_at,
			last_error, timeline)
		values ('a', '1', 'e', '{}', 'DEAD', 'operator', now(), now(), 'no queue is bound to x', '[{"n": 1, "outcome": "returned"}]'),
		       ('a', '1', 'e', '{}', 'PENDING', 'relay', now() - interval '90 minutes', now() - interval '90 minutes', null, null),
		       ('a', '1', 'e', '{}', 'PENDING', 'relay', 'infinity', now(), null, null)`)
	findings := env.examine()
	env.want(findings, "events never due", setup.Warning, "1 PENDING event with infinity")
	env.want(findings, DeadCheck, setup.Failure, "1 event")
	env.want(findings, LateCheck, setup.Failure, "1h3")
	if !strings.Contains(fmt.Sprint(findings), "no queue is bound to x") {
		t.Errorf("no cause in %+v", findings)
	}
	env.exec(`update outbox.events set available_at = now() + interval '1 second', waits_for = 'destination', waits_on = 'x' where waits_for = 'relay'`)
	env.want(env.examine(), LateCheck, setup.Failure, "1h3") // RabbitMQ has rejected this event again and again, because the queue is full
}

// No event is late while a FAILED one waits for its retry, but the outbox is not well.
func TestFailedEventsAreAProblem(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	env.exec(`insert into outbox.events (aggregate_type, aggregate_id, event_type, payload, status, waits_for, available_at, created_at, last_error)
		values ('a', '1', 'e', '{}', 'FAILED', 'time', now() + interval '1 hour', now() - interval '2 hours', 'no queue')`)
	status, err := ReadStatus(t.Context(), env.conn, "outbox", "shop")
	if err != nil {
		t.Fatal(err)
	}
	if f := status.Problems[0]; f.Check != FailedCheck || f.Level != setup.Failure || !strings.Contains(f.Remedy.Command, "--outbox shop") ||
		!strings.HasPrefix(f.Cause, "no queue (1 event, the oldest inserted 2h") || strings.Contains(f.Cause, "other causes") {
		t.Errorf("%+v", f)
	}
	env.exec(`insert into outbox.events (aggregate_type, aggregate_id, event_type, payload, status, waits_for, available_at, last_error)
		values ('a', '1', 'e', '{}', 'FAILED', 'time', now() + interval '1 hour', 'no exchange')`)
	if status, err = ReadStatus(t.Context(), env.conn, "outbox", "shop"); err != nil || !strings.Contains(status.Problems[0].Cause, "other causes") {
		t.Errorf("%+v, %v", status, err)
	}
}

// The remedies that need lower limits than the command has. The test is not parallel, because it changes the limits.
func TestRemediesForVacuum(t *testing.T) {
	env := newTestEnv(t)
	env.want(env.examine(), "oldest transaction", setup.OK, "nothing")
	defer func(age time.Duration, rows int64) { maxTransactionAge, maxDeadRows = age, rows }(maxTransactionAge, maxDeadRows)
	maxTransactionAge, maxDeadRows = 0, 10
	remedyOf := func(text string) string {
		for _, f := range env.examine() {
			if f.Level == setup.Warning && strings.Contains(f.Check+f.Text, text) {
				return f.Remedy.Statement
			}
		}
		return ""
	}
	env.exec("alter table outbox.events set (autovacuum_enabled = off)")
	writer := env.connect()
	stacktest.Exec(t, writer, "begin; select outbox.enqueue('a', '1', 'e', '{}') from generate_series(1, 100)")
	for _, text := range []string{"keeps vacuum from removing deleted rows: idle in transaction: begin; select outbox.enqueue", "dead rows"} {
		var statement string
		stacktest.Eventually(t, text, func() bool { statement = remedyOf(text); return statement != "" })
		env.exec(statement)
		stacktest.Eventually(t, "no more "+text, func() bool { return remedyOf(text) == "" })
	}
}

// The checks do not wait for a lock, and name the session that has it.
func TestLockedTable(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	env.exec("begin", "lock table outbox.events")
	findings := env.examine()
	env.want(findings, "schema", setup.Failure, fmt.Sprint("table events is locked by pid ", env.conn.PgConn().PID()))
	env.want(findings, "notifications", setup.OK, "arrived")
}

// With a newer schema, differences to this version must not be reported as problems.
func TestNewerSchema(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	env.exec("create or replace view outbox.schema_version as select 99 as version, 1 as oldest_relay", "drop trigger events_notify on outbox.events",
		"drop function outbox.notify_relays", "drop index outbox.events_due", "alter table outbox.events set (fillfactor = 50)")
	findings := env.examine()
	env.want(findings, "schema", setup.Warning, "version 99 is newer than this program's")
	for _, f := range findings {
		if f.Level == setup.Failure || f.Check == "definitions" {
			t.Errorf("%+v", f)
		}
	}
}

//test:slow needs PgBouncer
func TestPoolerSwallowsNotifications(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	pooler, err := stack.StartPgbouncer(t.Context(), env.url)
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := pooler.Close(); err != nil {
			t.Error(err)
		}
	}()
	env.o.ListenConfig = env.config(pooler.URL)
	env.database = env.config(pooler.URL)
	findings := env.examine()
	env.want(findings, "notifications", setup.Warning, "this is how a pooler in transaction mode behaves")
	env.want(findings, "schema", setup.OK, "version")
}

func TestServersDown(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	env.o.ListenConfig = env.config("postgres://me:s3cr3t@127.0.0.1:1/shop")
	findings := env.withBroker("amqp://me:s3cr3t@127.0.0.1:1/").examine()
	env.want(findings, "notifications", setup.Failure, "127.0.0.1")
	env.want(findings, "RabbitMQ", setup.Failure, "127.0.0.1:1")
	if strings.Contains(fmt.Sprint(findings), "s3cr3t") {
		t.Errorf("a password: %+v", findings)
	}
	env.o.Schema = "none"
	env.want(env.examine(), "schema", setup.Failure, "run `outbox-relay migrate`")
}
