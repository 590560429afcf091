package consumer_test

import (
	"errors"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// kind says what happens to the handler of an order. The trigger in tables.sql does it. All orders have the same
// ordering key, unless their kind says otherwise.
type kind string

const (
	good    kind = "good"    // nothing
	other   kind = "other"   // nothing, but the order has one of three other ordering keys
	spread  kind = "spread"  // nothing, but the order has one of 40 further keys
	keyless kind = "keyless" // nothing, but the order has no key
	deadly  kind = "deadly"  // nothing, but the check kills the process, so the order has to be given up
	held    kind = "held"    // the handler waits until releaseHandler is called
	flaky   kind = "flaky"   // the first three attempts fail
	poison  kind = "poison"  // each attempt fails
	garbled kind = "garbled" // the body is no JSON, and has a zero byte, which PostgreSQL refuses in an error text
)

// manyAround returns 48 orders: 42 with one ordering key, mixed with 6 that have other keys. The fifth order has the
// kind special.
func manyAround(special kind) []kind {
	orders := slices.Repeat([]kind{good, good, good, good, good, good, good, other}, 6)
	orders[4] = special
	return orders
}

// send commits an event for each order, and waits until all are in the consumer's queue.
func (e *env) send(orders ...kind) {
	e.t.Helper()
	e.exec(`with placed as (
			insert into test.orders (kind, ordering_key)
			select kind, case kind when 'other' then 'customer-' || 2 + n % 3 when 'spread' then 'customer-' || 5 + n % 40
				when 'keyless' then null else 'customer-1' end
			from unnest($1::text[]) with ordinality as o (kind, n) order by n
			returning *)
		insert into outbox.events (id, aggregate_type, aggregate_id, event_type, ordering_key, payload_bytes, content_type)
		select event_id, 'order', number, 'order.placed', ordering_key, body, 'application/json' from placed order by number`, orders)
	e.awaitPublished()
}

func (e *env) awaitPublished() {
	e.t.Helper()
	stacktest.Eventually(e.t, "the relay publishes all events", func() bool {
		if e.count("select count(*) from outbox.events where last_error ilike '%NO_ROUTE%' and status <> 'PUBLISHED'") > 0 {
			e.t.Fatal("No queue is bound to the exchange outbox with the routing key order.placed.")
		}
		return e.count("select count(*) from outbox.events where status <> 'PUBLISHED'") == 0
	})
}

// holdHandler sends the orders, and waits until the consumer is in the handler of the held one.
func (e *env) holdHandler(orders ...kind) {
	e.t.Helper()
	e.exec("select pg_advisory_lock(1)")
	e.send(orders...)
	e.await("the consumer to call its handler", func() bool {
		return e.count("select count(*) from test.holds where is_called") > 0
	})
}

func (e *env) releaseHandler() { e.exec("select pg_advisory_unlock_all()") }

func (e *env) awaitInvoices() {
	e.t.Helper()
	e.await("an invoice for each good order", func() bool {
		return e.count("select count(*) from test.orders where is_good and not exists (select from invoices where order_id = number::text)") == 0
	})
}

// awaitInvoicesOf waits for the invoices of all orders of one kind.
func (e *env) awaitInvoicesOf(k kind) {
	e.t.Helper()
	e.await("the invoices of the orders whose keys are not held up", func() bool {
		return e.count("select count(*) from test.orders where kind = $1 and number not in (select number from test.effects)", k) == 0
	})
}

// countFailures returns the highest number of failures that the consumer has counted for an event.
func (e *env) countFailures() int {
	return e.count("select coalesce(max(attempts), 0) from test.failures")
}

func (e *env) eventID(order int) (id string) {
	e.t.Helper()
	must(e.t, e.db.QueryRow(e.t.Context(), "select event_id::text from test.orders where number = $1", order).Scan(&id))
	return id
}

// checkInvoices fails the check if an order has several invoices or a wrong one, or if the invoices of a key are out of
// order.
func (e *env) checkInvoices() {
	e.t.Helper()
	// Each query returns a sentence about its first finding, or no row.
	for _, query := range []string{
		`select format('Orders have more than one invoice, %s in all. For example, order %s has %s.', count(*) over (), number, count(*))
		from test.effects group by number having count(*) > 1 order by number limit 1`,

		`select format('Events were handled out of order, %s in all. For example, order %s came after order %s, and both have the ordering key %s.',
			count(*) over (), number, previous, ordering_key)
		from (select *, lag(number) over (partition by ordering_key order by position) as previous
			from (select number, ordering_key, min(position) as position from test.effects group by 1, 2) as first_effects) as pairs
		where previous > number and ordering_key is not null order by position limit 1`,

		`select format('The invoice of order %s has the total %L, but its event has %s.', number, total, number)
		from test.effects where total is distinct from number limit 1`,
	} {
		var finding string
		err := e.db.QueryRow(e.t.Context(), query).Scan(&finding)
		if !errors.Is(err, pgx.ErrNoRows) {
			must(e.t, err)
			e.t.Error(finding)
		}
	}
}
