package integration_test

import (
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/internal/stack"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// A newcomer follows docs/setup.md by copy and paste, on a platform's database: its owner is no superuser, and default privileges deny
// functions to PUBLIC. Roles belong to a whole server, so this test has one of its own.
//
//test:slow needs Python
func TestSettingUp(t *testing.T) {
	t.Parallel()
	server := stacktest.StartServers(t, stack.Options{NoRabbitMQ: true})
	platform := newOutboxAt(t, server.DatabaseURL, "outbox")
	platform.exec("create role owner login createrole")
	database := func(name string) *outbox {
		platform.exec("create database " + name + " owner owner")
		o := platform.via(strings.Replace(server.DatabaseURL, "/postgres?", "/"+name+"?", 1), platform.amqpURL)
		var err error
		if o.pool, err = pgxpool.New(t.Context(), o.databaseURL); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(o.pool.Close)
		o.exec("alter default privileges for role owner revoke execute on functions from public")
		return o
	}
	shop, billing := database("shop"), database("billing")
	page := newPage(t, "../docs/setup.md", server.DatabaseURL, shop.amqpURL)
	t.Cleanup(func() {
		for _, user := range []string{"relay", "billing"} {
			stacktest.Rabbitmqctl(t, "delete_user", user)
		}
	})

	page.run("database")
	page.run("broker")
	stopRelay := page.start("relay")
	page.run("inbox")
	stopConsumer := page.start("consumer")
	page.run("event")
	billing.eventually("an invoice", func() bool { return billing.count("select count(*) from invoices where order_id = '42'") == 1 })
	shop.allPublished()
	page.run("doctor")

	// The consumer tries an event again that it can't handle, and gives it up after the tenth failure.
	const again, last = "0191e9a0-0000-7000-8000-000000000001", "0191e9a0-0000-7000-8000-000000000002"
	billing.exec("insert into outbox.inbox_failures (consumer, event_id, attempts, last_error) values ('billing', $1, 9, 'no total')", last)
	shop.exec("insert into outbox.events (id, aggregate_type, aggregate_id, event_type, payload) values "+
		"($1, 'order', '43', 'order.placed', '{}'), ($2, 'order', '44', 'order.placed', '{}')", again, last)
	billing.eventually("one is tried again, one given up", func() bool {
		return billing.count("select count(*) from outbox.inbox_failures where event_id = $1 and attempts > 1", again) == 1 &&
			billing.count("select count(*) from outbox.inbox_failures where event_id = $1 and is_given_up", last) == 1
	})
	shop.eventually("one dead letter", func() bool { return deadLetters(t, shop.amqpURL) == 1 }) // a quorum queue counts late
	stopConsumer()
	stopRelay()
	haveTheLeastPrivileges(t, shop)
}

func deadLetters(t *testing.T, amqpURL string) int {
	t.Helper()
	conn, err := amqp.Dial(amqpURL)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	channel, err := conn.Channel()
	if err != nil {
		t.Fatal(err)
	}
	queue, err := channel.QueueDeclarePassive("billing.dead", true, false, false, false, nil)
	if err != nil {
		t.Fatal(err)
	}
	return queue.Messages
}

// page is a page of the documentation whose marked blocks are run as they stand there, but for hosts and ports.
type page struct {
	t        *testing.T
	blocks   map[string]string
	programs string
}

var block = regexp.MustCompile("(?s)<!-- run: (?:sh|service|psql) ([\\w-]+) -->\n```(?:sh|sql)\n(.*?)```")

func newPage(t *testing.T, path, databaseURL, amqpURL string) *page {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	database, broker := mustParse(t, databaseURL), mustParse(t, amqpURL)
	here := strings.NewReplacer("localhost:5432/", database.Host+"/", "localhost:5672/", broker.Host+broker.Path,
		"set_permissions", "set_permissions --vhost "+strings.TrimPrefix(broker.Path, "/"))
	p := &page{t: t, blocks: map[string]string{}, programs: t.TempDir()}
	for _, found := range block.FindAllStringSubmatch(string(text), -1) {
		p.blocks[found[1]] = here.Replace(found[2])
	}
	for name, program := range map[string]string{
		"pg_dump":      stacktest.PostgresCommand(t, "pg_dump").Path,
		"psql":         stacktest.PostgresCommand(t, "psql").Path,
		"outbox-relay": binary,
		"rabbitmqctl":  os.Getenv("OUTBOX_TEST_RABBITMQCTL"),
		"python3":      "/usr/bin/python3", // Debian's packages are for Debian's Python
	} {
		if err := os.Symlink(program, filepath.Join(p.programs, name)); err != nil {
			t.Fatal(err)
		}
	}
	return p
}

func (p *page) command(name, text string) *exec.Cmd {
	p.t.Helper()
	if text == "" {
		p.t.Fatalf("the page has no block %q", name)
	}
	cmd := exec.Command("bash", "-e", "-o", "pipefail", "-c", text)
	cmd.Dir = ".."
	cmd.Env = append(os.Environ(), "PATH="+p.programs+":"+os.Getenv("PATH"), "PSQLRC=/dev/null", "OUTBOX_HTTP_ADDR=")
	return cmd
}

// run runs a block to its end.
func (p *page) run(name string) {
	p.t.Helper()
	said, err := p.command(name, p.blocks[name]).CombinedOutput()
	if err != nil || strings.Contains(string(said), "ERROR:") {
		p.t.Fatalf("%s: %v\n%s", name, err, said)
	}
	p.t.Logf("%s:\n%s", name, said)
}

// start starts a block whose last line goes on until it is stopped.
func (p *page) start(name string) (stop func()) {
	p.t.Helper()
	text := strings.TrimSuffix(p.blocks[name], "\n")
	last := strings.LastIndex(text, "\n") + 1
	cmd := p.command(name, text[:last]+"exec "+text[last:])
	var said stacktest.Buffer
	cmd.Stdout, cmd.Stderr = &said, &said
	if err := cmd.Start(); err != nil {
		p.t.Fatal(err)
	}
	stopped := false
	stop = func() {
		if stopped {
			return
		}
		stopped = true
		_ = cmd.Process.Signal(syscall.SIGTERM)
		_ = cmd.Wait()
		p.t.Logf("%s:\n%s", name, said.String())
	}
	p.t.Cleanup(stop)
	return stop
}

func mustParse(t *testing.T, text string) *url.URL {
	t.Helper()
	u, err := url.Parse(text)
	if err != nil {
		t.Fatal(err)
	}
	return u
}
