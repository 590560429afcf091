// Package orders is the demo of `make demo`. A sample shop saves orders and their events, a process of `outbox-relay run` publishes the
// events, and a consumer receives them. At the end the demo compares the committed events with the consumed ones.
//
// At the end, also after an error, the demo removes all processes, files, schemas, exchanges and queues that it has created. On the user's
// servers it uses unique names, and changes nothing else. If the demo is killed, or a second Ctrl-C ends it, it can't remove the folder of
// its servers, or on the user's servers the schemas and the exchange whose names begin with outbox_demo_.
package orders

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/internal/stack"
	"github.com/outbox-relay/outbox-relay/lab/child"

	"github.com/outbox-relay/outbox-relay/lab/kit"
)

// Options are the options of Run.
type Options struct {
	Relay       string        // path of outbox-relay
	DatabaseURL string        // if empty, the demo starts its own PostgreSQL
	AMQPURL     string        // if empty, the demo starts its own RabbitMQ
	Duration    time.Duration // how long the shop takes orders while notifications work
	Keep        bool          // keep the servers and the relay running until the context is done
	Out         io.Writer     // receives the output of the demo

	CatchUpTimeout time.Duration // how long to wait for the scan, and for events after the last COMMIT
}

// Run runs the demo, and removes everything at the end. If ctx is done early, the only error is that events are missing or invented.
func Run(ctx context.Context, o Options) error {
	d := &demo{Options: o, ledger: newLedger(), report: report{out: o.Out}}
	err := kit.RunDemo(ctx, o.Out, d.run)
	return errors.Join(d.mismatch, err)
}

// demo is a run of the demo.
type demo struct {
	Options
	*kit.Demo
	endpoints endpoints
	ledger    *ledger
	report    report
	relay     *child.Relay
	mismatch  error // set if events are missing or invented
}

// endpoints contains the URLs of the servers, and the names of the schemas, exchange and queue that the demo creates.
type endpoints struct {
	databaseURL, amqpURL string
	outbox, shop         string // names of the schemas
	exchange, queue      string
	sharedDatabase       bool // the server is the user's, so each schema has to be removed
	sharedBroker         bool
}

// run starts the shop, the consumer and the relay, and prints what happens.
func (d *demo) run(ctx context.Context, run *kit.Demo) error {
	d.Demo = run
	d.report.printf("outbox-relay demo: an order and its message, both or neither\n")
	servers, err := d.servers(ctx)
	if err != nil {
		return err
	}
	shop, err := openShop(ctx, d.endpoints, d.ledger)
	if err != nil {
		return err
	}
	d.Defer(shop.close)
	consumer, err := d.Consume(d.endpoints.amqpURL, d.endpoints.exchange, d.endpoints.queue, func(m *amqp.Delivery) error {
		d.ledger.received(time.Now(), m.MessageId, m.Type, m.CorrelationId)
		return nil
	})
	if err != nil {
		return err
	}
	d.relay, err = child.StartRelay(d.Relay, servers.Dir, "relay", d.Fail, "DATABASE_URL="+d.endpoints.databaseURL,
		"AMQP_URL="+d.endpoints.amqpURL, "OUTBOX_SCHEMA="+d.endpoints.outbox, "OUTBOX_EXCHANGE="+d.endpoints.exchange)
	if err != nil {
		return err
	}
	d.Defer(d.relay.Stop)
	if err := d.relay.WaitUntilReady(ctx, 1); err != nil {
		return err
	}

	d.report.printSetup(d.endpoints, d.relay)
	if err := d.takeOrders(ctx, shop); err != nil {
		return err
	}
	var metrics child.Metrics
	kit.WaitFor(ctx, d.CatchUpTimeout, func() bool {
		metrics, err = d.relay.Metrics()
		t := d.ledger.tally()
		return t.consumed == t.committed && metrics.Sum(publishedTotal) >= t.committed
	})
	if err := errors.Join(err, consumer.Drain(ctx, d.CatchUpTimeout), ctx.Err()); err != nil {
		return err
	}
	missing, invented := d.ledger.compare()
	d.report.printSummary(d.ledger, metrics, missing, invented)
	if len(missing)+len(invented) > 0 {
		d.mismatch = fmt.Errorf("what was consumed is not what was committed: %d missing, %d invented", len(missing), len(invented))
	}
	if d.Keep {
		d.report.printInstructions(d.endpoints, d.Relay, d.relay)
		for kit.Sleep(ctx, 200*time.Millisecond) == nil {
			d.report.printArrivals(d.ledger.takeUnknownMessages())
		}
	}
	return nil
}

// servers starts the servers that the user has not given, and chooses the names of schemas, exchange and queue.
func (d *demo) servers(ctx context.Context) (*stack.Stack, error) {
	p := endpoints{
		databaseURL: d.DatabaseURL, amqpURL: d.AMQPURL, outbox: "outbox", shop: "demo", exchange: "outbox", queue: "demo.orders",
		sharedDatabase: d.DatabaseURL != "", sharedBroker: d.AMQPURL != "",
	}
	d.report.printStarting(p)
	servers, err := stack.Start(ctx, stack.Options{NoPostgres: p.sharedDatabase, NoRabbitMQ: p.sharedBroker, Log: d.Out})
	if err != nil {
		return nil, err
	}
	d.Defer(servers.Close)
	own := "outbox_demo_" + strings.ToLower(rand.Text()[:8])
	if p.sharedDatabase {
		p.outbox, p.shop = own, own+"_shop"
	} else {
		p.databaseURL = servers.DatabaseURL
	}
	if p.sharedBroker {
		p.exchange, p.queue = own, own+".orders"
	} else {
		p.amqpURL = servers.AMQPURL
	}
	d.endpoints = p
	return servers, nil
}

// takeOrders runs the phases of the shop one after another, and prints a line with figures every second.
func (d *demo) takeOrders(ctx context.Context, shop *shop) error {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	began := time.Now()
	for _, p := range phases {
		d.report.printf("\n  %-8s  %s", p.name, p.text)
		closed := make(chan error, 1)
		go func() { closed <- d.runPhase(ctx, shop, p) }()
		for open := true; open; {
			select {
			case <-tick.C:
				if metrics, err := d.relay.Metrics(); err == nil { // a busy machine may miss a line; if the relay has died, ctx is done soon
					d.report.printRow(time.Since(began), d.ledger.tally(), metrics)
				}
			case err := <-closed:
				if err == nil {
					err = ctx.Err() // takeOrders of the shop returns nil when ctx is done
				}
				if err != nil {
					return err
				}
				open = false
			}
		}
		if p.name == lost {
			d.report.printWarning(d.lostNotificationWarning())
		}
	}
	return nil
}

// runPhase lets the shop take the orders of a phase. The phase lost ends when the relay has noticed the loss, or after CatchUpTimeout.
func (d *demo) runPhase(ctx context.Context, shop *shop, p phase) error {
	if p.name != lost {
		return shop.takeOrders(ctx, p, time.Duration(p.share*float64(d.Duration)))
	}
	if err := shop.alterTrigger(ctx, "disable"); err != nil {
		return err
	}
	deadline := time.Now().Add(d.CatchUpTimeout)
	for ctx.Err() == nil && time.Now().Before(deadline) {
		if err := shop.takeOrders(ctx, p, time.Second); err != nil {
			return err
		}
		if d.lostNotificationWarning() != "" {
			break
		}
	}
	return shop.alterTrigger(ctx, "enable")
}

// lostNotificationWarning returns the line of the relay's log about lost notifications, or "" if there is none.
func (d *demo) lostNotificationWarning() string {
	for _, line := range d.relay.Log() {
		if strings.Contains(line, "the scan found events without a notification") {
			return line
		}
	}
	return ""
}
