package command

import (
	"reflect"
	"slices"
	"time"

	"github.com/alecthomas/kong"

	"github.com/outbox-relay/outbox-relay/internal/config"
	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
)

// Filter holds the flags that select events. An event must match all given flags.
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

// filterParams converts the flags to the type of package admin, which has the same fields.
func (f *Filter) filterParams() *admin.FilterParams { return (*admin.FilterParams)(f) }

// AfterApply adds a problem to l for each flag with an invalid value. Kong calls it after parsing.
func (f *Filter) AfterApply(ctx *kong.Context, l *config.Loader) error {
	// A script may run the command with --aggregate-id="$ID", although the variable is not set. Without this check, the command would then
	// select the events of all aggregates.
	flags := reflect.ValueOf(f).Elem()
	for i := range flags.NumField() {
		name := flags.Type().Field(i).Tag.Get("name")
		isGiven := slices.ContainsFunc(ctx.Path, func(p *kong.Path) bool { return p.Flag != nil && p.Flag.Name == name })
		if isGiven && flags.Field(i).Len() == 0 {
			l.AddProblem(name, "", "must not be empty")
		}
	}
	_, paramErrs := f.filterParams().Parse(time.Time{})
	for _, e := range paramErrs {
		l.AddProblem(e.Name, e.Value, e.Requirement)
	}
	return nil
}
