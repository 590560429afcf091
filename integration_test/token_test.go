package integration_test

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/stack"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

const signingKey = "the static key of the test's tokens"

// newToken returns a JSON Web Token that gives all permissions in RabbitMQ until expiry.
func newToken(expiry time.Time) string {
	encode := base64.RawURLEncoding.EncodeToString
	claims := fmt.Appendf(nil, `{"sub": "relay", "aud": ["rabbitmq"], "exp": %d,
		"scope": ["rabbitmq.configure:*/*", "rabbitmq.write:*/*/*", "rabbitmq.read:*/*"]}`, expiry.Unix())
	text := encode([]byte(`{"alg": "HS256", "typ": "JWT", "kid": "test"}`)) + "." + encode(claims)
	signature := hmac.New(sha256.New, []byte(signingKey))
	signature.Write([]byte(text))
	return text + "." + encode(signature.Sum(nil))
}

// enableOAuth makes a RabbitMQ accept the tokens of newToken. It also shortens the time for which a channel remembers a permission, which is
// a minute by default.
func enableOAuth(t *testing.T, servers *stack.Stack) {
	t.Helper()
	_, err := servers.Rabbitmqctl(t.Context(), "--quiet", "eval", fmt.Sprintf(`
		ok = rabbit:await_startup(),
		{ok, File} = application:get_env(rabbit, enabled_plugins_file),
		ok = file:write_file(File, "[rabbitmq_auth_backend_oauth2]."),
		{ok, _, _} = rabbit_plugins:ensure(File),
		application:set_env(rabbitmq_auth_backend_oauth2, resource_server_id, <<"rabbitmq">>),
		application:set_env(rabbitmq_auth_backend_oauth2, key_config, [{signing_keys,
			#{<<"test">> => {map, #{<<"kty">> => <<"oct">>, <<"alg">> => <<"HS256">>, <<"k">> => <<"%s">>}}}}]),
		application:set_env(rabbit, auth_backends, [rabbit_auth_backend_internal, rabbit_auth_backend_oauth2]),
		application:set_env(rabbit, channel_tick_interval, 200).`, base64.RawURLEncoding.EncodeToString([]byte(signingKey))))
	must(t, err)
}

// This test follows the recipe for tokens in docs/setup.md. The token of the relay's open connection to RabbitMQ expires, and the file has a
// new one only later. No event may lose an attempt, whether it is for the relay's own exchange or for another one.
//
//test:slow starts a RabbitMQ of its own, and needs Python
func TestTokensThatExpire(t *testing.T) {
	t.Parallel()
	servers := stacktest.StartServers(t, stack.Options{})
	enableOAuth(t, servers)
	o := newOutboxAt(t, servers.DatabaseURL, "outbox")
	o.amqpURL = servers.AMQPURL
	o.migrateWithRoles()
	requirePassword(o, "relay")
	o.exec("create role relay login in role outbox_relay")
	page, dir := newPage(t, "../docs/setup.md", o.databaseURL, o.amqpURL), t.TempDir()
	var secretURLs []string
	renew := func(password, token string) {
		o.exec("alter role relay password '" + password + "'")
		for program, output := range map[string]string{"get-database-token": password, "get-rabbitmq-token": token} {
			must(t, os.WriteFile(filepath.Join(page.programs, program), []byte("#!/bin/sh\necho '"+output+"'\n"), 0o700))
		}
		recipe := page.command("tokens", strings.Replace(page.blocks["tokens"], "/shop", "/postgres", 1))
		recipe.Dir = dir
		if said, err := recipe.CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, said)
		}
		secretURLs = append(secretURLs, "amqp://relay:"+token+"@host", "postgres://relay:"+url.QueryEscape(password)+"@host")
	}
	password := "db.example.com:5432/?Action=connect&Credential=a%2Fb@c+d,#" // has the special characters of an IAM token
	renew(password, newToken(time.Now().Add(time.Hour)))
	withFiles := o.via("", "")
	withFiles.variables = []string{"DATABASE_URL_FILE=" + filepath.Join(dir, "database-url"), "AMQP_URL_FILE=" + filepath.Join(dir, "amqp-url")}
	other := o.via(o.databaseURL, o.amqpURL)
	other.exchange = "other"
	o.consume()
	other.consume()
	relay := withFiles.relay().ready()

	for round, exchange := range []string{o.exchange, other.exchange} {
		// Connect with a token that expires soon. If a busy machine is too late for it, the next one lasts longer.
		var expiry time.Time
		for lifetime, isConnected := 3*time.Second, false; !isConnected; lifetime *= 2 {
			renew(password, newToken(time.Now().Add(-time.Hour)))
			o.eventually("the relay has no connection", func() bool {
				_, err := servers.Rabbitmqctl(t.Context(), "--quiet", "eval", `rabbit_networking:close_all_user_connections(<<"relay">>, "test").`)
				must(t, err)
				_, body := relay.answer("/readyz")
				return !strings.Contains(body, `"broker":"ok"`)
			})
			expiry = time.Now().Add(lifetime)
			renew(password, newToken(expiry))
			o.eventually("a connection, or the end of the token", func() bool {
				_, body := relay.answer("/readyz")
				isConnected = strings.Contains(body, `"broker":"ok"`)
				return isConnected || time.Now().After(expiry)
			})
		}
		o.eventually("the token expires while the relay is idle", func() bool { return time.Now().After(expiry.Add(time.Second)) })
		o.eventually("the relay notices that its token has expired", func() bool {
			o.exec(`insert into outbox.events (aggregate_type, aggregate_id, event_type, payload, exchange)
				values ('order', '42', 'order.placed', '{"number": 1}', $1)`, exchange)
			if o.count("select count(*) from outbox.events where status in ('FAILED', 'DEAD')") > 0 {
				t.Fatal("an event is blamed for the token")
			}
			_, body := relay.answer("/readyz")
			return !strings.Contains(body, `"broker":"ok"`)
		})
		password += strconv.Itoa(round)
		renew(password, newToken(time.Now().Add(time.Hour)))
		o.exec("select pg_terminate_backend(pid) from pg_stat_activity where usename = 'relay'")
		relay.ready()
		o.allPublished()
		o.noAttemptSpent()
	}
	relay.stop()
	relay.keptSecret(secretURLs...)
}
