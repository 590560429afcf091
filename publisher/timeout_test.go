package publisher

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// stuckQueue binds the queues "fine" and "stuck" by their names. The process of the queue "stuck" is suspended until wake is called or the
// test ends, so that this queue confirms nothing.
func (b *fixture) stuckQueue(t *testing.T, url string) (wake func()) {
	t.Helper()
	ch := openChannel(t, url)
	declareQueue(t, ch, "fine", "outbox", "fine", nil)
	if _, err := ch.QueueDeclare("stuck", true, false, false, false, nil); err != nil {
		t.Fatal(err)
	}
	if err := ch.QueueBind("stuck", "stuck.#", "outbox", false, nil); err != nil {
		t.Fatal(err)
	}
	process := func(verb string) {
		stacktest.Rabbitmqctl(t, "eval", fmt.Sprintf(`{ok, Q} = rabbit_amqqueue:lookup(rabbit_misc:r(<<"%s">>, queue, <<"stuck">>)),
			ok = sys:%s(amqqueue:get_pid(Q)).`, b.vhost, verb))
	}
	process("suspend")
	wake = sync.OnceFunc(func() { process("resume") })
	t.Cleanup(wake)
	return wake
}

func TestConfirmTimeout(t *testing.T) {
	t.Parallel()
	url := stacktest.NewVhost(t)
	first, second := stacktest.NewProxy(t, url), stacktest.NewProxy(t, url)
	o := options("")
	o.URLs, o.ConfirmTimeout = urls(first.URL+slowHeartbeat, second.URL+slowHeartbeat), 5*time.Second
	b := start(t, o)
	wake := b.stuckQueue(t, url)
	s, accepted := b.currentSession(), second.Accepted()
	await := b.Publish(t.Context(), append(newEvents("stuck", 1), newEvents("fine", 3)...))
	<-time.After(o.ConfirmTimeout / 2)
	younger := b.publish(newEvents("stuck", 1)...)[0]
	outcomes := await(t.Context())
	b.want(outcomes, "1 unknown, 3 acked")
	if !outcomes[0].TimedOut || younger.TimedOut || younger.Verdict > event.Unknown {
		t.Errorf("the oldest event: %+v; a younger one: %+v", outcomes[0], younger)
	}
	stacktest.Eventually(t, "connected again", func() bool { return b.currentSession() != s && b.State().Connected })
	if second.Accepted() == accepted {
		t.Error("the next URL was not tried")
	}
	wake()
	b.want(b.publishAll(newEvents("stuck", 1)), "1 acked")
}

// With a large batch for a stuck queue, RabbitMQ stops reading before all events are sent, and so before the confirm timeout begins.
func TestStuckQueueThatFillsTheSocket(t *testing.T) {
	t.Parallel()
	url := stacktest.NewVhost(t)
	o := options(url + slowHeartbeat)
	o.ConfirmTimeout = 2 * time.Second
	b := start(t, o)
	b.stuckQueue(t, url)
	events, payload := newEvents("stuck", 5000), make([]byte, 12_000)
	for i := range events {
		events[i].Payload = payload
	}
	if o := b.publish(events...)[0]; o.Verdict != event.Unknown || !o.TimedOut {
		t.Error(o)
	}
	b.want(b.publishAll(newEvents("fine", 10)), "10 acked")
}

// While all spare channels wait for a stuck queue, the main channel works, and events that need a spare channel are handed back.
func TestNoSpareChannel(t *testing.T) {
	t.Parallel()
	url := stacktest.NewVhost(t)
	b := start(t, options(url))
	wake := b.stuckQueue(t, url)
	events := append(newEvents("stuck", spareChannels+3), newEvents("fine", 10)...)
	for i := range spareChannels + 3 {
		events[i].Exchange = new("") // which has not confirmed an event yet
	}
	first := b.publishInBackground(events)
	ch := openChannel(t, url)
	stacktest.Eventually(t, "the other events arrive", func() bool { return queueLength(t, ch, "fine") == 10 })
	stacktest.Eventually(t, "all spare channels are taken", func() bool { return b.currentSession().countOnSpares() == spareChannels })
	more := newEvents("fine", 2)
	more[0].Exchange = new("amq.topic")
	outcomes := b.publish(more...)
	b.want(outcomes, "1 unsent, 1 acked")
	if outcomes[0].RetryAfter == 0 {
		t.Error(outcomes[0])
	}
	wake()
	b.want((<-first)[:spareChannels], fmt.Sprint(spareChannels, " acked"))
}

// Two types have had no confirms, and the queue of one works again. After each timeout the other type is the first to ask for the channel.
func TestSilentTypesTakeTurns(t *testing.T) {
	t.Parallel()
	url := stacktest.NewVhost(t)
	o := options(url + slowHeartbeat)
	o.ConfirmTimeout = 3 * spareTimeout
	b := start(t, o)
	b.stuckQueue(t, url)
	for _, eventType := range []string{"stuck", "fine"} {
		b.history.recordRiskyType(eventType)
		b.history.recordSilentType(eventType)
	}
	stacktest.Eventually(t, "the type that has recovered gets its turn", func() bool {
		s := b.currentSession()
		if s == nil {
			return false
		}
		stuck := b.publishInBackground(newEvents("stuck", 1))
		stacktest.Eventually(t, "the stuck type has the channel, or was handed back", func() bool { return s.countOnSpares() > 0 || len(stuck) > 0 })
		verdict := b.publish(newEvents("fine", 1)...)[0].Verdict
		<-stuck
		return verdict == event.Acked
	})
}

// A stuck queue may get more event types than there are spare channels. They must not keep a healthy type from proving itself on one.
func TestManyTypesForAStuckQueue(t *testing.T) {
	t.Parallel()
	url := stacktest.NewVhost(t)
	o := options(url + slowHeartbeat)
	o.ConfirmTimeout = 3 * spareTimeout
	b := start(t, o)
	b.stuckQueue(t, url)
	const stuckTypes = spareChannels + 2
	for i := range stuckTypes { // as after a timeout on the main channel
		b.history.recordRiskyType(fmt.Sprint("stuck.", i))
	}
	stacktest.Eventually(t, "a healthy type finds a spare channel", func() bool {
		s := b.currentSession()
		if s == nil {
			return false
		}
		var trials sync.WaitGroup
		defer trials.Wait()
		for i := range stuckTypes {
			trials.Go(func() { b.publish(newEvents(fmt.Sprint("stuck.", i), 1)...) })
		}
		<-time.After(spareTimeout)                                    // until each has a channel, or was handed back
		b.history.recordConfirm(&event.Event{Type: "fine"}, "outbox") // on a busy machine its last try may have timed out
		b.history.recordRiskyType("fine")
		return b.publish(newEvents("fine", 1)...)[0].Verdict == event.Acked && s.ctx.Err() == nil
	})
}
