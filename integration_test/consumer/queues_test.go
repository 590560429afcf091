package consumer_test

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"syscall"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// The arguments of the queues, sorted by name. They are the same for all consumers, because they can't change later.
const (
	queueArguments = "x-dead-letter-exchange=billing.dead x-dead-letter-strategy=at-least-once x-delivery-limit=1000 " +
		"x-overflow=reject-publish x-queue-type=quorum x-single-active-consumer=true"
	deadLetterQueueArguments = "x-delivery-limit=2000000000 x-queue-type=quorum"
)

func checkQueueArguments(e *env) {
	e.start()
	e.wantArguments("billing", queueArguments)
	e.wantArguments("billing.dead", deadLetterQueueArguments)
}

// wantArguments fails the check if a queue has other arguments.
func (e *env) wantArguments(queue, want string) {
	e.t.Helper()
	got := e.evalOnQueue(queue, `Text = fun(V) when is_binary(V) -> binary_to_list(V); (V) -> io_lib:write(V) end,
		lists:flatten([[Text(K), "=", Text(V), " "] || {K, _, V} <- lists:sort(amqqueue:get_arguments(Queue))])`)
	if got != want {
		e.t.Errorf("The queue %s has the arguments\n%s\nIt has to have\n%s", queue, got, want)
	}
}

// By default RabbitMQ 4 deletes a message that has come back 20 times. RabbitMQ 3 has no such limit.
func checkRequeuedDeadLetter(e *env) {
	e.start()
	const id = "no UUID"
	must(e.t, e.channel.PublishWithContext(e.t.Context(), "outbox", "order.placed", false, false, amqp.Publishing{MessageId: id}))
	for requeues := range 26 {
		e.await(fmt.Sprintf("the dead letter after %d requeues", requeues), func() bool {
			_, found := e.deadLetters[id]
			return found
		})
		must(e.t, e.deadLetters[id].Reject(true))
		delete(e.deadLetters, id)
	}
}

// The test deletes the queue, which a consumer can't tell from the consumer timeout of RabbitMQ 4.3.
func checkCancelledSubscription(e *env) {
	p := e.start()
	e.send(good)
	e.awaitInvoices()
	_, err := e.channel.QueueDelete("billing", false, false, false)
	must(e.t, err)
	e.await(`a warning that names the "consumer timeout" as a possible cause`, func() bool { return p.hasLogged("consumer timeout") })
	e.await("the consumer to declare its queue again", func() bool { return e.countConsumers("billing") > 0 })
	e.send(good)
}

// Each queue of the recipe in docs/consumers.md has two processes. The active ones end during a handler.
func checkSeveralQueues(e *env) {
	e.requireProgram("pika for "+debianPython, debianPython, "-c", "import pika")
	e.useVhost(stacktest.NewVhost(e.t))
	page, err := os.ReadFile("../../docs/consumers.md")
	must(e.t, err)
	recipe := regexp.MustCompile("(?s)<!-- run: sh queues -->\n```sh\npython3(.*?)```").FindSubmatch(page)
	if recipe == nil {
		e.t.Fatal("docs/consumers.md has no block queues that runs python3.")
	}
	run(e.t, ".", "env", "AMQP_URL="+e.amqpURL, "sh", "-ec", debianPython+string(recipe[1]))
	var active, standby []*process
	for _, queue := range []string{"billing.1", "billing.2", "billing.3", "billing.4"} {
		e.wantArguments(queue, queueArguments)
		active = append(active, e.startOn(queue, "QUEUE="+queue, "WORKERS=2"))
		standby = append(standby, e.startOn(queue, "QUEUE="+queue, "WORKERS=2"))
	}
	awaitCalls := func(processes []*process) {
		for _, p := range processes {
			e.await(fmt.Sprintf("process %d to call its handler", p.number), func() bool {
				return len(e.payments.calls(ofProcess(p))) > 0
			})
		}
	}
	e.payments.answerIf(hold, anyCall)
	e.send(slices.Repeat([]kind{spread}, 120)...)
	awaitCalls(active)
	active[0].kill()
	active[1].kill()
	active[2].signal(syscall.SIGTERM)
	active[3].signal(syscall.SIGTERM)
	e.send(slices.Repeat([]kind{spread}, 40)...)
	e.payments.acceptAll()
	e.awaitStop(active[2])
	e.awaitStop(active[3])
	e.send(append(slices.Repeat([]kind{spread}, 40), keyless, keyless)...)
	awaitCalls(standby)
	e.awaitInvoices()
	if e.count("select count(*) from outbox.inbox join test.orders using (event_id) where consumer <> 'billing'") > 0 {
		e.t.Error("The processes of all queues have to use the consumer name billing in the inbox.")
	}
}
