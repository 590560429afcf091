package publisher

import (
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// delayingExchange is Erlang code that registers an exchange type for this test. Like the type that the plugin for delayed messages adds,
// it returns each message. The plugin itself is not used, because Debian has no package for it.
const delayingExchange = `
	Source = "-module(outbox_delaying_exchange). -behaviour(rabbit_exchange_type). -compile([export_all, nowarn_export_all]).
		description() -> []. serialise_events() -> false. info(_) -> []. info(_, _) -> [].
		route(_, _) -> []. route(_, _, _) -> []. validate_binding(_, _) -> ok. policy_changed(_, _) -> ok.
		validate(X) -> case rabbit_misc:table_lookup(element(7, X), <<\"x-delayed-type\">>) of
			undefined -> rabbit_misc:protocol_error(precondition_failed, \"Invalid argument\", []); _ -> ok end.
		create(_, _) -> ok. delete(_, _) -> ok. delete(_, _, _) -> ok. add_binding(_, _, _) -> ok. remove_bindings(_, _, _) -> ok.
		assert_args_equivalence(X, Args) -> rabbit_exchange:assert_args_equivalence(X, Args).",
	{ok, Tokens, _} = erl_scan:string(Source),
	Parse = fun F([], [], Forms) -> lists:reverse(Forms);
		F([{dot, _} = Dot | Rest], Form, Forms) ->
			{ok, Parsed} = erl_parse:parse_form(lists:reverse([Dot | Form])), F(Rest, [], [Parsed | Forms]);
		F([Token | Rest], Form, Forms) -> F(Rest, [Token | Form], Forms) end,
	{ok, Module, Binary} = compile:forms(Parse(Tokens, [], [])),
	{module, Module} = code:load_binary(Module, "none", Binary),
	ok = rabbit_registry:register(exchange, <<"x-delayed-message">>, Module).`

// An exchange that delays messages returns each message that it keeps. These messages must count as published if the user has named the
// exchange. With other exchanges the header x-delay changes nothing.
func TestDelayedMessageIsNoFailure(t *testing.T) { // not parallel, because the exchange type is registered for the whole broker
	stacktest.Rabbitmqctl(t, "eval", delayingExchange)
	t.Cleanup(func() {
		stacktest.Rabbitmqctl(t, "eval", `rabbit_registry:unregister(exchange, <<"x-delayed-message">>).`)
	})
	url := stacktest.NewVhost(t)
	o := options(url)
	o.DelayedExchanges = []string{"later"}
	b, ch := start(t, o), openChannel(t, url)
	for _, name := range []string{"later", "not named"} {
		if err := ch.ExchangeDeclare(name, "x-delayed-message", true, false, false, false, amqp.Table{"x-delayed-type": "topic"}); err != nil {
			t.Fatal(err)
		}
	}
	for _, test := range []struct{ headers, inDelaying, inOrdinary string }{
		{`{"x-delay": 5000}`, "1 acked", "1 returned"},
		{`{"x-delay": "5000"}`, "1 acked", "1 returned"},
		{`{"x-delay": 0}`, "1 returned", "1 returned"},
		{`{"x-delay": "soon"}`, "1 returned", "1 returned"},
		{`{}`, "1 returned", "1 returned"},
	} {
		e := newEvents("a", 1)[0]
		e.Headers = []byte(test.headers)
		b.want(b.publish(e), test.inOrdinary)
		e.Exchange = new("later")
		b.want(b.publish(e), test.inDelaying)
		e.Exchange = new("not named")
		b.want(b.publish(e), "1 returned")
		e.Exchange = new("") // the default exchange, which never delays
		b.want(b.publish(e), "1 returned")
	}
}
