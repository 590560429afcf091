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

// testEnv is the environment of a test: a database with an outbox, and a RabbitMQ vhost.
type testEnv struct {
	tb   testing.TB
	conn *pgx.Conn
	url  string
	o    Options
}

func newTestEnv(tb testing.TB) *testEnv {
	tb.Helper()
	env := &testEnv{tb: tb, url: stacktest.NewDatabase(tb)}
	env.conn = env.connect()
	if err := sql.Migrate(tb.Context(), env.conn, "outbox", nil); err != nil {
		tb.Fatal(err)
	}
	env.o = Options{
		DatabaseConfig: env.config(env.url), ListenConfig: env.config(env.url), Schema: "outbox", ScanInterval: 5 * time.Second,
		Broker: publisher.Options{
			URLs: urls(stacktest.NewVhost(tb)), Exchange: "outbox", ExchangeType: "topic", RoutingKey: "{{.EventType}}",
			ConfirmTimeout: time.Second, Logger: slog.New(slog.DiscardHandler),
		},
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
	findings, err := Examine(env.tb.Context(), env.o)
	if err != nil {
		env.tb.Fatal(err)
	}
	return findings
}

// want fails the test unless there is a finding of the check with the level, whose text contains text.
func (env *testEnv) want(findings []setup.Finding, check string, level setup.Level, text string) {
	env.tb.Helper()
	if !slices.ContainsFunc(findings, func(f setup.Finding) bool {
		return f.Check == check && f.Level == level && strings.Contains(f.Text, text) && (level != setup.OK || f.Remedy == "")
	}) {
		env.tb.Errorf("no %s of %s with %q in %+v", level, check, text, findings)
	}
}

func TestHealthy(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	findings := env.examine()
	for _, f := range findings {
		if f.Level != setup.OK && f.Check != "relays" && f.Check != "exchange" && f.Check != "two-phase commit" {
			t.Errorf("%+v", f)
		}
	}
	env.want(findings, "relays", setup.Warning, "none is connected")
	env.want(findings, "exchange", setup.Warning, "outbox does not exist yet")
	env.want(findings, "two-phase commit", setup.Warning, "PREPARE TRANSACTION fails") // the test servers allow prepared transactions
	env.want(findings, "notifications", setup.OK, "a test notification arrived")
}

// Citus sets max_prepared_transactions by itself. The test only pretends that it is loaded.
func TestNoWarningAboutCommitsOfCitus(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	env.o.DatabaseConfig.RuntimeParams["citus.version"] = "13.2.0"
	findings := env.examine()
	env.want(findings, "PostgreSQL", setup.OK, "version")
	if slices.ContainsFunc(findings, func(f setup.Finding) bool { return f.Check == "two-phase commit" }) {
		t.Errorf("%+v", findings)
	}
}

// The messages that test the exchange and the confirms must not reach any queue, not even one that is bound for everything.
func TestLeavesNoMessage(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	list, err := env.o.Broker.URLs()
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
	env.o.Broker.ExchangeType = "fanout"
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
	env.want(findings, setup.TriggerCheck, setup.Failure, "disabled")
	env.want(findings, "status trigger", setup.Warning, "missing")
	env.want(findings, "schedule trigger", setup.Warning, "disabled")
	env.want(findings, "functions", setup.Failure, "notify_relays was altered")
	env.want(findings, "indexes", setup.Failure, "events_due is missing")
	env.want(findings, "indexes", setup.Failure, "events_new is invalid")
	env.want(findings, "indexes", setup.Warning, "mine depends on status, which every claim changes")
	env.want(findings, "storage parameters", setup.Warning, "fillfactor=80")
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
	remedy := findings[slices.IndexFunc(findings, isWarning)].Remedy
	if err := prepare(regexp.MustCompile(`set local \S+ = off`).FindString(remedy)); err != nil {
		t.Error(err)
	}

	role := "alter role current_user in database " + env.conn.Config().Database // because other tests use the same role
	env.exec(strings.Replace(regexp.MustCompile(`alter role ROLE .* = off`).FindString(remedy), "alter role ROLE", role, 1))
	if findings = env.examine(); prepare("") != nil || slices.ContainsFunc(findings, isWarning) {
		t.Error("the setting for a role does not help")
	}
	env.want(findings, setup.TriggerCheck, setup.Warning, "has outbox_relay.notify=off")
	env.exec(role + " reset all")

	env.exec(regexp.MustCompile(`alter table .*`).FindString(remedy))
	env.o.ListenConfig = nil
	if findings = env.examine(); prepare("") != nil || slices.ContainsFunc(findings, isWarning) {
		t.Error("disabling the trigger does not help")
	}
	env.want(findings, setup.TriggerCheck, setup.OK, "is disabled")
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
	env.want(findings, "events never due", setup.Warning, "1 PENDING with infinity")
	env.want(findings, "DEAD events", setup.Warning, "1")
	env.want(findings, "oldest waiting event", setup.Warning, "1h3")
	env.exec(`update outbox.events set available_at = now() + interval '1 second', waits_for = 'destination', waits_on = 'x' where waits_for = 'relay'`)
	env.want(env.examine(), "oldest waiting event", setup.Warning, "1h3") // RabbitMQ has rejected this event again and again, because the queue is full
	env.want(findings, "bindings", setup.Warning, "1 of the events that are FAILED or DEAD were returned by RabbitMQ: no queue is bound to x")
}

func TestOldTransactions(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	statements, err := sql.ForDoctor("outbox")
	if err != nil {
		t.Fatal(err)
	}
	other := env.connect()
	if _, err := other.Exec(t.Context(), "begin; create table held ()"); err != nil {
		t.Fatal(err)
	}
	c := &checker{opts: env.o, statements: statements, conn: env.conn, maxTransactionAge: maxTransactionAge}
	c.checkVacuum(t.Context())
	env.want(c.findings, "oldest transaction", setup.OK, "nothing")
	c.maxTransactionAge = time.Nanosecond
	c.checkVacuum(t.Context())
	env.want(c.findings, "oldest transaction", setup.Warning,
		"keeps vacuum from removing deleted rows: idle in transaction: begin; create table held ()")
}

// If another session locks the table, the checks that need it time out, and say so. The others do not.
func TestChecksThatTimeOut(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	statements, err := sql.ForDoctor("outbox")
	if err != nil {
		t.Fatal(err)
	}
	env.exec("begin", "lock table outbox.events")
	isAnswered := func(f setup.Finding) bool { return f.Check == "relays" && f.Level == setup.Warning }
	isUnexplained := func(f setup.Finding) bool {
		return f.Level == setup.Failure && !strings.Contains(f.Remedy, "a session holds a lock")
	}
	c := &checker{opts: env.o, statements: statements, timeout: time.Second, maxTransactionAge: maxTransactionAge}
	c.checkDatabase(t.Context())
	// A busy machine needs longer for the other checks.
	for (!slices.ContainsFunc(c.findings, isAnswered) || slices.ContainsFunc(c.findings, isUnexplained)) && c.timeout < 20*time.Second {
		c.findings, c.timeout = nil, 2*c.timeout
		c.checkDatabase(t.Context())
	}
	for _, check := range []string{"events", "bindings"} {
		env.want(c.findings, check, setup.Failure, "deadline exceeded")
	}
	for _, f := range c.findings {
		if isUnexplained(f) {
			t.Errorf("%+v", f)
		}
	}
	env.want(c.findings, "relays", setup.Warning, "none is connected")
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
		if f.Level == setup.Failure || f.Check == "storage parameters" {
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
	env.o.DatabaseConfig = env.config(pooler.URL)
	findings := env.examine()
	env.want(findings, "notifications", setup.Warning, "this is how a pooler in transaction mode behaves")
	env.want(findings, "schema", setup.OK, "version")
}

func TestServersDown(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	env.o.DatabaseConfig = env.config("postgres://me:s3cr3t@127.0.0.1:1/shop")
	env.o.Broker.URLs = urls("amqp://me:s3cr3t@127.0.0.1:1/")
	findings := env.examine()
	env.want(findings, "PostgreSQL", setup.Failure, "127.0.0.1")
	env.want(findings, "RabbitMQ", setup.Failure, "127.0.0.1:1")
	for _, f := range findings {
		if strings.Contains(f.Text+f.Remedy, "s3cr3t") {
			t.Errorf("a password: %+v", f)
		}
	}
	env.o.DatabaseConfig, env.o.Schema = env.config(env.url), "none"
	env.want(env.examine(), "schema", setup.Failure, "run `outbox-relay migrate`")
}
