package integration_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// The walk of examples/payments kills each process at each point; what it says is held against the tables.
//
//test:slow builds the example
func TestPaymentsAreCreditedOnceWhoeverDies(t *testing.T) {
	t.Parallel()
	o := newEmptyOutbox(t, "outbox")
	dir := t.TempDir()
	relay, payments := filepath.Join(dir, "outbox-relay"), filepath.Join(dir, "payments")
	o.goBuild("..", "-tags=failpoints", "-o", relay, ".")
	o.goBuild("..", "-tags=failpoints", "-o", payments, "./examples/payments")
	walk := exec.CommandContext(t.Context(), payments, "walk", "-relay", relay)
	walk.Env = o.env()
	said, err := walk.CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, said)
	}
	t.Logf("%s", said)
	const rows = 15
	if n := strings.Count(string(said), "once     once\n"); n != rows {
		t.Errorf("%d rows of the walk tell of one credit, want %d", n, rows)
	}
	for _, role := range []string{"shop", "relay", "merchant", "booker", "bank"} {
		if !strings.Contains(string(said), "\n"+role+": ") {
			t.Errorf("the %s was not killed", role)
		}
	}
	for _, table := range []string{"shop.payments where state = 'captured'", "merchant.ledger", "bank.bookings", "merchant.bookings where state = 'booked'"} {
		if n := o.count("select count(*) from " + table); n != rows {
			t.Errorf("%d of %s, want %d", n, table, rows)
		}
	}
	if n := o.count("select count(distinct reference) from bank.bookings"); n != rows {
		t.Errorf("the bank booked %d payments, want %d", n, rows)
	}
}

// A service outside of this module uses outbox and inbox, with the oldest versions of their dependencies.
//
//test:slow builds the example
func TestServiceInAModuleOfItsOwn(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	o.exchange = "outbox" // the service knows no other
	tables, err := os.ReadFile("../examples/service/tables.sql")
	if err != nil {
		t.Fatal(err)
	}
	o.exec(string(tables))
	dir := t.TempDir()
	o.goBuild("../examples/service", "-o", dir, "./producer", "./consumer")
	o.relay()
	consumer := exec.CommandContext(t.Context(), filepath.Join(dir, "consumer"))
	consumer.Env = o.env()
	var said stacktest.Buffer
	consumer.Stdout, consumer.Stderr = &said, &said
	if err := consumer.Start(); err != nil {
		t.Fatal(err)
	}
	order := func(number string) {
		t.Helper()
		producer := exec.CommandContext(t.Context(), filepath.Join(dir, "producer"), number)
		producer.Env = o.env()
		if said, err := producer.CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, said)
		}
	}
	invoiced := func(orders int) {
		t.Helper()
		o.eventually("an invoice for each order", func() bool { return o.count("select count(distinct order_id) from invoices") == orders })
	}
	order("17")
	order("18")
	invoiced(2)
	test := exec.CommandContext(t.Context(), "go", "-C", "../examples/service", "test", "-count=1", "-vet=off", "./producer")
	test.Env = o.env()
	if said, err := test.CombinedOutput(); err != nil {
		t.Errorf("the service's own test: %v\n%s", err, said)
	}
	o.allPublished()
	attempts := o.count("select attempts from outbox.events where aggregate_id = '17'") // several if the consumer's queue was late
	o.exec("update outbox.events set status = 'PENDING', published_at = null, available_at = clock_timestamp() where aggregate_id = '17'")
	o.eventually("one comes again", func() bool {
		return o.count("select count(*) from outbox.events where aggregate_id = '17' and status = 'PUBLISHED' and attempts > $1", attempts) == 1
	})
	order("19")
	invoiced(3) // the consumer has then received the earlier messages, too
	if err := consumer.Process.Signal(os.Interrupt); err != nil {
		t.Fatal(err)
	}
	if err := consumer.Wait(); err != nil {
		t.Errorf("%v\n%s", err, said.String())
	}
	if n := o.count("select count(*) from invoices"); n != 3 {
		t.Errorf("%d invoices for 3 orders\n%s", n, said.String())
	}
}

// goBuild runs `go build` in a folder.
func (o *outbox) goBuild(dir string, args ...string) {
	o.tb.Helper()
	build := exec.CommandContext(o.tb.Context(), "go", append([]string{"build"}, args...)...)
	build.Dir = dir
	if out, err := build.CombinedOutput(); err != nil {
		o.tb.Fatalf("go build %s: %v\n%s", strings.Join(args, " "), err, out)
	}
}

// env leads a program to the test's servers.
func (o *outbox) env() []string {
	return append(os.Environ(), "DATABASE_URL="+o.databaseURL, "AMQP_URL="+o.amqpURL)
}
