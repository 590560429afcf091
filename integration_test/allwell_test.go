package integration_test

import (
	"crypto/rand"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/outbox-relay/outbox-relay/internal/operations/doctor"
	"github.com/outbox-relay/outbox-relay/internal/stack"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// problems returns the problems that `outbox-relay status` would print, one in each line. It is much cheaper than running the command.
func (o *outbox) problems() (text string) {
	o.tb.Helper()
	status, err := doctor.ReadStatus(o.tb.Context(), o.pool, o.schema, "")
	must(o.tb, err)
	for _, f := range status.Problems {
		text += f.String() + "\n"
	}
	return text
}

// hasProblem waits until the problems contain all parts.
func (o *outbox) hasProblem(parts ...string) {
	o.tb.Helper()
	o.eventually("status says "+strings.Join(parts, " and "), func() bool {
		problems := o.problems()
		return !slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(problems, part) })
	})
}

// isWellWith waits until so many running relays have reported, and all is well.
func (o *outbox) isWellWith(relays int) {
	o.tb.Helper()
	o.eventually("all is well", func() bool {
		const running = `select count(*) from outbox.relays r where report->'state'->>'has_stopped' = 'false'
			and exists (select from pg_stat_activity where application_name like 'outbox-relay % ' || instance)`
		return o.count(running) == relays && o.problems() == ""
	})
}

// takesOverFrom stops the owner, and checks that the other relay sends the events of one key in order.
func (o *outbox) takesOverFrom(owner *process, c *consumer) {
	o.tb.Helper()
	owner.stop()
	o.exec(`insert into outbox.events (aggregate_type, aggregate_id, event_type, payload, ordering_key)
		select 'order', '1', 'order.changed', json_build_object('number', n), 'order/1' from generate_series(1, 5) n order by n`)
	o.allPublished()
	o.eventually("the events arrive", func() bool { return c.events() == 5 })
	const overtaken = "select count(*) from outbox.events a join outbox.events b on a.sequence < b.sequence and a.published_at > b.published_at"
	if n := o.count(overtaken); n > 0 {
		o.tb.Errorf("%d pairs of events are out of order", n)
	}
	o.isWellWith(1)
}

func withURL(t *testing.T, text string, change func(*url.URL)) string {
	t.Helper()
	u, err := url.Parse(text)
	must(t, err)
	change(u)
	return u.String()
}

func TestStandbyWithWrongSettingsIsReported(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	c := o.consume()
	owner := o.relay()
	owner.says(ownsOutbox)
	o.isWellWith(1)

	wrongVhost := withURL(t, o.amqpURL, func(u *url.URL) { u.Path = "/missing" })
	standby := o.via(o.databaseURL, wrongVhost).relay("--exchange=other", "--after-dead=continue", "--listen-url=postgres://127.0.0.1:1/none")
	parts := []string{"can't use RabbitMQ", `can't connect to vhost "missing"`, `--exchange "other", not`, `--after-dead "continue", not "wait"`, "can't get notifications"}
	o.hasProblem(parts...)
	o.wantOutput([]string{"status"}, 0, append(parts, `in vhost "missing" at 127.0.0.1:`)...)
	o.eventually("the owner's page says it", func() bool {
		_, page := owner.answer("/ui/")
		return strings.Contains(page, "would not send events as relay") && strings.Contains(page, o.pool.Config().ConnConfig.Database)
	})

	const otherSettings = "another relay of this outbox has other settings"
	o.wantOutput([]string{"doctor"}, 1, "would not send events as relay")
	standby.says(otherSettings, "the vhost", "missing", "--after-dead")

	standby.stop()
	o.isWellWith(1)
	standby = o.relay("--routing-key={{ .EventType }}")
	o.isWellWith(2)
	standby.kill()
	o.hasProblem("died or lost the database, and no relay stands by")
	o.relay()
	o.isWellWith(2)
	o.takesOverFrom(owner, c)
}

func TestStandbyWhoseStatementsFailIsReported(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	c := o.consume()
	owner := o.relay()
	owner.says(ownsOutbox)
	role, databaseURL := o.login()
	o.exec("revoke select on outbox.owner from " + role)
	o.via(databaseURL, o.amqpURL).relay()
	o.hasProblem("can't use the outbox", "permission denied for table owner")
	o.exec(find(t, `grant select on table .*`, o.problems()))
	o.isWellWith(2)
	o.takesOverFrom(owner, c)
}

// Neither fault shows to a connection that publishes nothing.
//
//test:slow starts a RabbitMQ of its own, and waits for the relays' tests of it
func TestIdleRelaysNoticeThatRabbitMQWouldRefuseEvents(t *testing.T) {
	t.Parallel()
	servers := stacktest.StartServers(t, stack.Options{NoPostgres: true})
	o := newOutbox(t)
	o = o.via(o.databaseURL, servers.AMQPURL)
	c := o.consume()
	owner := o.relay()
	owner.says(ownsOutbox)
	standby := o.relay()
	o.isWellWith(2)

	mayWrite := func(exchanges string) {
		_, err := servers.Rabbitmqctl(t.Context(), "set_permissions", "guest", ".*", exchanges, ".*")
		must(t, err)
	}
	mayWrite("^$")
	o.hasProblem("can't publish to --exchange", "permissions; grant them")
	standby.says("RabbitMQ would refuse events for the exchange")
	mayWrite(".*")
	o.isWellWith(2)

	must(t, servers.SetMemoryAlarm(t.Context(), true))
	o.hasProblem("can't use RabbitMQ", "blocked: low on memory")
	must(t, servers.SetMemoryAlarm(t.Context(), false))
	o.isWellWith(2)
	if n := c.messages(); n > 0 {
		t.Errorf("a queue got %d test messages", n)
	}
	o.takesOverFrom(owner, c)
}

//test:slow waits until a frozen relay has been silent for half a minute
func TestStandbyThatHangsIsReported(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	c := o.consume()
	owner := o.relay("--scan-interval=1s")
	owner.says(ownsOutbox)
	standby := o.relay("--scan-interval=1s")
	o.isWellWith(2)
	standby.signal(syscall.SIGSTOP)
	o.hasProblem("stopped reporting")
	standby.kill()
	o.relay()
	o.isWellWith(2)
	o.takesOverFrom(owner, c)
}

func TestRejectedReloadAndPageWithoutPrivilegesAreReported(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	role, databaseURL := o.login()
	file := filepath.Join(t.TempDir(), "relay.yaml")
	must(t, os.WriteFile(file, []byte("batch-size: 10\n"), 0o600))
	relay := o.via(databaseURL, o.amqpURL).withVariables("OUTBOX_API_TOKEN=" + rand.Text()).relay("--config=" + file).ready()
	relay.says("the API and the operations page can't redeliver, discard or pause", "grant outbox_operator to "+role)

	must(t, os.WriteFile(file, []byte("batch-size: many\n"), 0o600))
	relay.signal(syscall.SIGHUP)
	o.hasProblem("did not apply the config file", "batch-size", "lacks the privileges of operators")

	o.exec("grant execute on all functions in schema outbox to " + role) // in place of outbox_operator, which would be a role of the shared server
	must(t, os.WriteFile(file, []byte("batch-size: 10\n"), 0o600))
	relay.signal(syscall.SIGHUP)
	o.isWellWith(1)
	relay.stop()
}
