package admin

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/publisher"
	"github.com/outbox-relay/outbox-relay/sql"
)

// Destination says where an event is sent. The relay does not save it, because that would make each mark larger. So values that the event does
// not have itself are computed from the settings that a relay has reported.
type Destination struct {
	Exchange   *string `json:"exchange"`    // "" is AMQP's default exchange; null if unknown
	RoutingKey *string `json:"routing_key"` // null if unknown
	Note       string  `json:"note"`        // where the values come from, or why one is unknown
}

// DescribeExchange returns the exchange for people.
func (d Destination) DescribeExchange() string {
	return describeValue(d.Exchange, "AMQP's default exchange")
}

// DescribeRoutingKey returns the routing key for people.
func (d Destination) DescribeRoutingKey() string { return describeValue(d.RoutingKey, "empty") }

func describeValue(value *string, ifEmpty string) string {
	switch {
	case value == nil:
		return "unknown"
	case *value == "":
		return ifEmpty
	}
	return *value
}

// reportedRouting is the row of sql/statement/show_routing.sql.
type reportedRouting struct {
	Relay      string
	IsOwner    bool
	ReportedAt time.Time
	Routing    event.Routing
}

// readDestination sets d.Destination.
func (d *Detail) readDestination(ctx context.Context, o *Outbox) error {
	d.Destination = Destination{Exchange: d.Exchange, RoutingKey: d.RoutingKey}
	switch {
	case d.Queue != nil:
		d.Destination = Destination{Exchange: new(""), RoutingKey: d.Queue, Note: "it is redelivered only to the queue with this name"}
		return nil
	case d.Exchange != nil && d.RoutingKey != nil:
		d.Destination.Note = "both are the event's own"
		return nil
	}
	switch reported, err := o.readRouting(ctx); {
	case errors.Is(err, pgx.ErrNoRows):
		d.Destination.Note = "the relay's --exchange and --routing-key decide, and no relay has reported them yet; older relays never do"
	case sql.ErrorCode(err) == "42501": // insufficient_privilege
		d.Destination.Note = "the relays' settings can't be read: " + o.explainPrivilege(ctx, err).Error()
	case err != nil:
		return fmt.Errorf("reading the settings that relays have reported: %w", o.explain(ctx, err))
	default:
		d.computeDestination(reported)
	}
	return nil
}

// readRouting returns the settings of the owner, or else the latest that any relay has reported. If there are none, the error is
// pgx.ErrNoRows.
func (o *Outbox) readRouting(ctx context.Context) (reportedRouting, error) {
	owner, err := queryRow(ctx, o, o.sql.ShowOwner, nil, pgx.RowToStructByName[Owner])
	isHotStandby := sql.ErrorCode(err) == "0A000" // feature_not_supported, because the table owner is unlogged
	if err != nil && !errors.Is(err, pgx.ErrNoRows) && !isHotStandby {
		return reportedRouting{}, err
	}
	return queryRow(ctx, o, o.sql.ShowRouting, pgx.StrictNamedArgs{"owner": owner.Name}, pgx.RowToStructByName[reportedRouting])
}

// computeDestination sets d.Destination to where a relay with the reported settings sends the event.
func (d *Detail) computeDestination(reported reportedRouting) {
	source := "the settings of the owner, relay " + reported.Relay
	if !reported.IsOwner {
		source = fmt.Sprintf("the settings that relay %s reported %s ago", reported.Relay, FormatDuration(max(d.Now.Sub(reported.ReportedAt), 0)))
	}
	exchange, routingKey, err := publisher.Destination(reported.Routing, event.Event{
		ID: d.ID, Sequence: d.Sequence, Type: d.Type, AggregateType: d.AggregateType, AggregateID: d.AggregateID,
		Exchange: d.Exchange, RoutingKey: d.RoutingKey,
	})
	if err != nil {
		d.Destination.Note = fmt.Sprintf("with %s: %v", source, err)
		return
	}
	d.Destination = Destination{Exchange: &exchange, RoutingKey: &routingKey, Note: "computed from " + source}
	if d.Status == event.Published {
		d.Destination.Note += "; they may have changed since it was sent"
	}
}
