package consumer_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/http"
	"slices"
	"syscall"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/internal/stack"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

func checkHandover(e *env, s syscall.Signal) {
	active, standby := e.start(), e.start()
	e.holdHandler(manyAround(held)...)
	e.send(slices.Repeat([]kind{good}, 170)...)
	if len(e.payments.calls(ofProcess(standby))) > 0 {
		e.t.Error("The second process handles events while the first one is active.")
	}
	if s == syscall.SIGKILL {
		active.kill()
	} else {
		active.signal(s)
	}
	e.send(good, good, other) // these overtake if the process cancels its subscription before it returns its messages
	time.Sleep(settleTime)
	e.releaseHandler()
	if s == syscall.SIGTERM {
		e.awaitStop(active)
	}
}

func checkActiveLosesDatabase(e *env) {
	active, standby := e.start(), e.start()
	e.holdHandler(good, held, good, other)
	active.databaseProxy.Cut()
	e.releaseHandler()
	e.send(slices.Repeat([]kind{good, other}, 20)...)
	e.await("the process without PostgreSQL to leave the queue to the other one, after 30 s", func() bool {
		return len(e.payments.calls(ofProcess(standby))) > 0
	})
	e.awaitInvoices()

	active.databaseProxy.Resume(e.t)
	e.await("the first process to subscribe again", func() bool { return e.countConsumers("billing") == 2 })
	standby.kill()
	e.send(good)
}

func checkBothLoseDatabase(e *env) {
	first, second := e.start(), e.start()
	first.databaseProxy.Cut()
	second.databaseProxy.Cut()
	e.send(slices.Repeat([]kind{good, other}, 10)...)
	for _, remaining := range []int{1, 0} {
		e.await("the active process to leave the queue after 30 s without PostgreSQL", func() bool {
			return e.countConsumers("billing") <= remaining
		})
	}
	e.loginURL = first.databaseProxy.URL // so that a third process has no database from its start
	e.launch()
	for end := time.Now().Add(2 * outageDuration); time.Now().Before(end); time.Sleep(pollInterval) {
		if e.countConsumers("billing") > 0 {
			e.t.Fatal("A process has subscribed, although it can't reach PostgreSQL.")
		}
	}
	channel, messages := e.subscribe("billing")
	header := stacktest.Await(e.t, messages, "a message of the queue billing").Headers["x-delivery-count"]
	if n, ok := header.(int64); !ok || n > 2 {
		e.t.Errorf("After the outage a message has the x-delivery-count %v. It has to be 1 or 2.", header)
	}
	must(e.t, channel.Close())
	first.databaseProxy.Resume(e.t)
	second.databaseProxy.Resume(e.t)
}

// consumerTimeout is the time after which the RabbitMQ of startTimeoutBroker takes a message back.
const consumerTimeout = 5 * time.Second

// startTimeoutBroker starts a RabbitMQ with a short consumer timeout, which runs until t ends. The shared one can't be
// used, because RabbitMQ 3.10 has only one timeout for all queues, and up to 4.2 it is checked only once a minute.
func startTimeoutBroker(ctx context.Context, t *testing.T) (*stack.Stack, error) {
	servers, err := stack.Start(ctx, stack.Options{NoPostgres: true})
	if err != nil {
		return nil, err
	}
	t.Cleanup(func() { must(t, servers.Close()) })
	_, err = servers.Rabbitmqctl(ctx, "--quiet", "eval", fmt.Sprintf(`application:set_env(rabbit, consumer_timeout, %d),
		application:set_env(rabbit, channel_tick_interval, 200).`, consumerTimeout.Milliseconds()))
	return servers, err
}

// At the timeout, RabbitMQ up to 4.2 closes the channel, and all messages return together. RabbitMQ 4.3 takes back only
// the old ones, unless the subscription has a longer timeout. The standby would get those, and the newest, while the
// first process waits for a slow handler, and so still has the ones in between.
func checkConsumerTimeout(e *env) {
	e.useTimeoutBroker()
	active, standby := e.start(), e.start()
	const slowOrder = 10
	e.payments.setRule(func(c call) int {
		switch {
		case c.process == active.number && c.order == 1:
			return http.StatusServiceUnavailable
		case c.process == active.number && c.order == slowOrder:
			return hold
		}
		return http.StatusOK
	})
	hasTimedOut := e.keepOwnMessage()
	orders := slices.Repeat([]kind{good}, 30)
	orders[slowOrder-1] = other
	ticks := time.Tick(2 * consumerTimeout / time.Duration(len(orders)))
	for _, order := range orders {
		e.send(order)
		<-ticks
	}
	e.await("RabbitMQ to apply its consumer timeout to a subscription of the test", hasTimedOut)
	var major, minor int
	_, err := fmt.Sscanf(fmt.Sprint(e.broker.Properties["version"]), "%d.%d", &major, &minor)
	must(e.t, err)
	if major < 4 || major == 4 && minor < 3 {
		e.await("the second process to take over", func() bool { return len(e.payments.calls(ofProcess(standby))) > 0 })
	}
	e.payments.acceptAll()
	e.awaitInvoices()
	e.await("both processes to be subscribed", func() bool { return e.countConsumers("billing") >= 2 })
}

// useTimeoutBroker calls useVhost with a new vhost on the RabbitMQ of startTimeoutBroker.
func (e *env) useTimeoutBroker() {
	servers, err := e.suite.timeoutBroker()
	must(e.t, err)
	e.eval = func(erlang string) string {
		result, err := servers.Rabbitmqctl(e.t.Context(), "--quiet", "eval", erlang)
		must(e.t, err)
		return result
	}
	vhost := rand.Text()
	e.eval(fmt.Sprintf(`Vhost = <<"%s">>, All = <<".*">>,
		ok = rabbit_vhost:add(Vhost, <<"test">>),
		ok = rabbit_auth_backend_internal:set_permissions(<<"guest">>, Vhost, All, All, All, <<"test">>).`, vhost))
	e.useVhost(servers.AMQPURL + vhost)
}

// keepOwnMessage receives a message from a queue of the test, and never acknowledges it. hasTimedOut reports whether
// RabbitMQ has ended that subscription, which proves that the consumer timeout is in force.
func (e *env) keepOwnMessage() (hasTimedOut func() bool) {
	_, err := e.channel.QueueDeclare("control", true, false, false, false, amqp.Table{"x-queue-type": "quorum"})
	must(e.t, err)
	must(e.t, e.channel.PublishWithContext(e.t.Context(), "", "control", false, false, amqp.Publishing{}))
	_, messages := e.subscribe("control")
	return func() bool {
		select {
		case _, isOpen := <-messages:
			return !isOpen
		default:
			return false
		}
	}
}
