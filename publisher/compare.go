package publisher

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/outbox-relay/outbox-relay/event"
)

// CompareRouting describes each setting in which relay a differs from relay b, such as `--exchange "x", not "outbox"`.
// It leaves out those that only one of them reports, because the relays may have different versions.
// changesDestination is true if the two may send an event to different queues, or under different names of the outbox.
func CompareRouting(a, b *event.Routing) (text string, changesDestination bool) {
	var differences []string
	compare := func(setting, ofA, ofB string) {
		if ofA != ofB {
			differences = append(differences, setting+" "+strconv.Quote(ofA)+", not "+strconv.Quote(ofB))
		}
	}
	if a.Vhost != "" && b.Vhost != "" { // it is unknown until the relay has read its URL
		compare("the vhost", a.Vhost, b.Vhost)
	}
	compare("--exchange", a.Exchange, b.Exchange)
	compare("--routing-key", normalizeRoutingKey(a.RoutingKey), normalizeRoutingKey(b.RoutingKey))
	compare("the outbox's name", a.Outbox, b.Outbox)
	changesDestination = len(differences) > 0 // without the broker, because that is only a guess
	if usesOtherBroker(a, b) {
		differences = append(differences, fmt.Sprintf("another RabbitMQ, it seems: %s, not %s "+
			"(if these are nodes of one cluster, give each relay the URLs of all)",
			strings.Join(a.Nodes, ", "), strings.Join(b.Nodes, ", ")))
	}
	for _, flag := range slices.Sorted(maps.Keys(a.Policies)) {
		if ofB, ok := b.Policies[flag]; ok {
			compare("--"+flag, a.Policies[flag], ofB)
		}
	}
	return strings.Join(differences, "; "), changesDestination
}

// usesOtherBroker reports whether two relays are probably connected to different brokers. Neither sign is enough by
// itself: a proxy gives one broker a second address, and the nodes of a cluster that nobody has named may each give
// their own name.
func usesOtherBroker(a, b *event.Routing) bool {
	sharesNode := slices.ContainsFunc(a.Nodes, func(node string) bool { return slices.Contains(b.Nodes, node) })
	return !sharesNode && a.Cluster != "" && b.Cluster != "" && a.Cluster != b.Cluster
}
