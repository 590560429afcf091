package integration_test

import (
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/stack"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// The passwords of both servers change while events flow, and all connections are closed, so that the relay needs the new passwords. It finds
// them in the files with the URLs, without a restart. First the files still have the old passwords, as they do for a moment in production.
func TestPasswordsChangeWhileTheRelayRuns(t *testing.T) {
	t.Parallel()
	servers := stacktest.StartServers(t, stack.Options{NoRabbitMQ: true})
	o := newOutboxAt(t, servers.DatabaseURL, "outbox")
	o.migrateWithRoles()
	requirePassword(o, "rotated")
	user := "rotated-" + o.exchange
	eval := func(expression string) { stacktest.Rabbitmqctl(t, "eval", fmt.Sprintf(expression, user)) }
	eval(`ok = rabbit_auth_backend_internal:add_user(<<"%s">>, <<"first-secret">>, <<"test">>).`)
	t.Cleanup(func() { eval(`ok = rabbit_auth_backend_internal:delete_user(<<"%s">>, <<"test">>).`) })
	stacktest.SetPermissions(t, o.amqpURL, user, ".*")

	dir := t.TempDir()
	databaseFile, amqpFile := filepath.Join(dir, "database-url"), filepath.Join(dir, "amqp-url")
	var secretURLs []string
	write := func(file, server, user, password string) {
		u := mustParse(t, server)
		u.User = url.UserPassword(user, password)
		secretURLs = append(secretURLs, u.String())
		must(t, os.WriteFile(file+".new", []byte(u.String()+"\n"), 0o600))
		must(t, os.Rename(file+".new", file))
	}
	o.exec("create role rotated login password 'first-secret' in role outbox_relay")
	write(databaseFile, o.databaseURL, "rotated", "first-secret")
	write(amqpFile, o.amqpURL, user, "first-secret")
	c, l := o.consume(), newLedger()
	withFiles := o.via("", "")
	withFiles.variables = []string{"DATABASE_URL_FILE=" + databaseFile, "AMQP_URL_FILE=" + amqpFile}
	relay := withFiles.relay(hasty...).ready()
	stop := o.stream(l, 2, 50*time.Millisecond)
	o.eventually("events flow", func() bool { return c.events() > 100 })

	o.exec("alter role rotated password 'second-secret'")
	o.exec("select pg_terminate_backend(pid) from pg_stat_activity where usename = 'rotated'")
	relay.notReady("database")
	write(databaseFile, o.databaseURL, "rotated", "second-secret")
	relay.ready()

	eval(`ok = rabbit_auth_backend_internal:change_password(<<"%s">>, <<"second-secret">>, <<"test">>).`)
	eval(`ok = rabbit_networking:close_all_user_connections(<<"%s">>, "maintenance").`)
	relay.notReady("broker")
	write(amqpFile, o.amqpURL, user, "second-secret")
	relay.ready()

	seen := c.events()
	o.eventually("events flow again", func() bool { return c.events() > seen+100 })
	stop()
	o.reconcile(l, c)
	o.noAttemptSpent()
	relay.stop()
	relay.keptSecret(secretURLs...)
}

// requirePassword makes PostgreSQL ask this role for its password. The test servers trust everybody else.
func requirePassword(o *outbox, role string) {
	o.tb.Helper()
	var file string
	must(o.tb, o.pool.QueryRow(o.tb.Context(), "show hba_file").Scan(&file))
	rules, err := os.ReadFile(file)
	must(o.tb, err)
	must(o.tb, os.WriteFile(file, append([]byte("host all "+role+" all scram-sha-256\n"), rules...), 0o600))
	o.exec("select pg_reload_conf()")
}
