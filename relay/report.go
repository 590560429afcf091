package relay

import (
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/chans"
)

// problemInterval is the time between two looks at the problems of the outboxes. A problem is reported if two looks in a row have seen it,
// so that starting and reconnecting cause neither an alarm nor a write.
const problemInterval = 2 * time.Second

// addToReport adds the settings and the problems of the outbox to the report that the relay saves in the database. Any goroutine may call it.
func (o *outbox) addToReport(report *event.Report) {
	e := o.entry
	node := o.broker.Node()
	report.Routing = &event.Routing{
		Vhost: node.Vhost, Exchange: e.Exchange, RoutingKey: e.RoutingKey, Outbox: o.name, Nodes: node.Addresses, Cluster: node.Cluster,
		Policies: map[string]string{
			"after-dead":        e.AfterDead,
			"unroutable":        e.Unroutable,
			"delayed-exchanges": strings.Join(slices.Sorted(slices.Values(e.DelayedExchanges)), ","),
			"max-attempts":      strconv.Itoa(e.MaxAttempts),
			"max-event-bytes":   strconv.Itoa(e.MaxEventBytes),
			"retention":         e.Retention.String(),
			"wake":              e.Wake,
		},
	}
	report.State = &event.RelayState{UptimeSeconds: time.Since(o.startedAt).Seconds(), MayUsePooler: e.db.pool.MayUsePooler()}
	o.relay.locked(func() { report.State.Problems = o.lastingProblems })
}

// watchProblems makes an outbox save its report when a problem begins or ends, until ctx is done. It sends nothing to a server itself.
func (r *Relay) watchProblems(ctx context.Context) {
	for chans.Sleep(ctx, problemInterval, nil) {
		var outboxes []*outbox
		r.locked(func() { outboxes = slices.Collect(maps.Values(r.outboxes)) })
		for _, o := range outboxes {
			o.updateProblems()
		}
	}
}

// updateProblems looks at the problems of the outbox. Only the goroutine of watchProblems calls it.
func (o *outbox) updateProblems() {
	r := o.relay
	current := o.readProblems()
	lasting := current
	previous := fieldsOf(&o.seenProblems)
	for i, problem := range fieldsOf(&lasting) {
		if *previous[i] == "" {
			*problem = ""
		}
	}
	o.seenProblems = current

	r.mu.Lock()
	defer r.mu.Unlock()
	// Report at once only if a problem has begun or ended. The text of an error may differ with each attempt to connect, so a new text
	// waits for the next regular report.
	hasSameParts := slices.EqualFunc(fieldsOf(&lasting), fieldsOf(&o.lastingProblems), func(a, b *string) bool { return (*a == "") == (*b == "") })
	o.lastingProblems = lasting
	if !hasSameParts && o.dispatcher != nil {
		o.dispatcher.ReportNow()
	}
}

// readProblems returns the problems that the outbox has at this moment.
func (o *outbox) readProblems() event.Problems {
	var problems event.Problems
	if add := o.relay.options.AddProblems; add != nil {
		add(&problems)
	}
	o.relay.locked(func() { // without o.problem, because `outbox-relay status` checks the set-up itself
		if o.dispatcher == nil {
			return
		}
		if err := o.dispatcher.DatabaseError(); err != nil {
			problems.Database = err.Error()
		}
	})
	if problems.Broker = o.brokerProblem(); problems.Broker == "" {
		problems.Exchange = o.broker.Node().Refusal
	}
	if listener := o.entry.db.listener; listener != nil {
		problems.Listener = listener.Problem()
	}
	return problems
}

// brokerProblem says why the outbox can't use RabbitMQ, or returns "" if it can.
func (o *outbox) brokerProblem() string {
	switch broker := o.broker.State(); {
	case broker.Blocked:
		return "blocked: " + broker.Reason
	case !broker.Connected:
		return broker.Reason
	}
	return ""
}

func fieldsOf(p *event.Problems) []*string {
	return []*string{&p.Database, &p.Broker, &p.Exchange, &p.Listener, &p.Reload, &p.Page}
}
