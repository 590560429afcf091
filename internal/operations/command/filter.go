package command

import (
	"fmt"

	"github.com/alecthomas/kong"
)

// Filter holds the flags that select events. An event must match all given flags. It has the fields of admin.FilterParams.
type Filter struct {
	Status        []string `name:"status" placeholder:"STATUS" help:"Status of the event: PENDING, PUBLISHING, PUBLISHED, FAILED, DEAD or DISCARDED; may be repeated."`
	EventType     string   `name:"event-type" placeholder:"TYPE" help:"Type of the event, such as order.created."`
	AggregateType string   `name:"aggregate-type" placeholder:"TYPE" help:"Type of the aggregate, such as order."`
	AggregateID   string   `name:"aggregate-id" placeholder:"ID" help:"Id of the aggregate."`
	OrderingKey   string   `name:"ordering-key" placeholder:"KEY" help:"Ordering key of the event."`
	Outcome       string   `name:"outcome" placeholder:"OUTCOME" help:"Last entry of the event's timeline, which the command show prints: nacked, returned, refused, impossible, unknown, unsent, taken_over, redelivered or discarded; or none, if the timeline is empty."`
	Error         string   `name:"error" placeholder:"TEXT" help:"Part of the event's last error, in upper or lower case."`
	Since         string   `name:"since" placeholder:"WHEN" help:"Created at this time or later: 2026-05-04T13:00:00Z, 2026-05-04, or 90m for 90 minutes ago."`
	Until         string   `name:"until" placeholder:"WHEN" help:"Created at this time or earlier, in the same formats."`
}

// AfterApply rejects filters with an empty value. A script may run the command with --aggregate-id="$ID", although the variable is not set.
// The command would then select the events of all aggregates. Kong calls AfterApply after parsing.
func (f *Filter) AfterApply(ctx *kong.Context) error {
	for _, p := range ctx.Path {
		if p.Flag != nil && p.Flag.Group != nil && p.Flag.Group.Key == "Which events:" && p.Flag.Target.Len() == 0 {
			return fmt.Errorf("--%s must not be empty", p.Flag.Name)
		}
	}
	return nil
}
