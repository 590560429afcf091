package integration_test

import (
	"fmt"
	"net/url"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	"github.com/outbox-relay/outbox-relay/scanner"
)

// A hundred times the connections to both servers are cut, wherever the relay is in making new ones.
//
//test:slow waits for many outages in turn
func TestManyOutagesLeaveNothingBehind(t *testing.T) {
	t.Parallel()
	const rounds = 100
	o := newOutbox(t)
	database, broker := stacktest.NewProxy(t, o.databaseURL), stacktest.NewProxy(t, o.amqpURL)
	c := o.consume()
	l := newLedger()
	relay := o.via(database.URL, broker.URL).relay("--lease=5s", "--confirm-timeout=3s")
	marked := func() {
		t.Helper()
		relay.ready()
		o.reconcile(l, c)
	}
	o.insert(l, "warm", 2000)
	marked()
	before := relay.metric("go_goroutines")
	made := database.Accepted() + broker.Accepted()

	for range rounds {
		o.insert(l, "between", 5)
		for limit := time.Now().Add(250 * time.Millisecond); database.Open()+broker.Open() == 0 && time.Now().Before(limit); {
			time.Sleep(5 * time.Millisecond)
		}
		for _, proxy := range []*stacktest.Proxy{database, broker} {
			proxy.Cut()
			proxy.Resume(t)
		}
		time.Sleep(30 * time.Millisecond) // some rounds shall find it connecting, some at work
	}
	marked()
	t.Logf("%d connections were made in %d rounds", database.Accepted()+broker.Accepted()-made, rounds)
	after := 0.0
	o.eventually("as many goroutines as before", func() bool {
		after = relay.metric("go_goroutines")
		return after <= before+5 // a connection more or less
	})
	t.Logf("%v goroutines before, %v after", before, after)
	most := max(scanner.MinConns, runtime.NumCPU()) + 1 // the pool and the listener
	o.eventually(fmt.Sprintf("at most %d sessions and connections to PostgreSQL", most), func() bool {
		sessions := o.count("select count(*) from pg_stat_activity where application_name like 'outbox-relay %' and datname = current_database()")
		return sessions <= most && database.Open() <= most
	})
	o.eventually("one connection to RabbitMQ", func() bool { return broker.Open() == 1 && o.brokerConnections() == 1 })
	o.noAttemptSpent()
	relay.stop()
}

// brokerConnections counts the relays' in the test's vhost.
func (o *outbox) brokerConnections() (n int) {
	o.tb.Helper()
	u, err := url.Parse(o.amqpURL)
	must(o.tb, err)
	count := stacktest.Rabbitmqctl(o.tb, "eval", fmt.Sprintf(`length([found || [{vhost, <<"%s">>}, {client_properties, Properties}]
		<- rabbit_networking:connection_info_all([vhost, client_properties]),
		{<<"connection_name">>, _, <<"outbox-relay ", _/binary>>} <- Properties]).`, strings.TrimPrefix(u.Path, "/")))
	n, err = strconv.Atoi(strings.TrimSpace(count))
	must(o.tb, err)
	return n
}
