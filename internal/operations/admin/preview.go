package admin

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/event"
)

// Selection contains the events of a Preview. It stays the same while the user reads the preview. But if more than maxLimit events match a
// filter, it also includes events that match only later, for example because they fail. It never includes events that are inserted later.
type Selection struct {
	IDs    []string     `json:"-"` // nil selects all that match Filter
	Filter FilterParams `json:"-"` // if IDs is set, only Filter.Status is used: events that have another status by now are not changed
	Count  int64        `json:"count"`
}

// Preview describes the selected events before they are changed.
type Preview struct {
	Selection
	Groups    []PreviewGroup `json:"groups"`    // one for each event type and status, the largest first
	Following int            `json:"following"` // number of waiting events that are sent after the selected ones; at most MaxCountedWaiting
	Warnings  []string       `json:"warnings"`
}

// PreviewGroup describes the selected events that have the same type and status.
type PreviewGroup struct {
	Type   string       `json:"event_type"`
	Status event.Status `json:"status"`
	Count  int64        `json:"count"`
	Oldest time.Time    `json:"oldest"`
	Newest time.Time    `json:"newest"`
	// RedeliverablePending is the number of PENDING events that a redelivery sends: they wait for their destination, or are never due.
	RedeliverablePending int64 `json:"-"`
	// Held is the number of PENDING events that wait for an earlier one with their ordering key. A correction changes them.
	Held int64 `json:"-"`
}

// Preview warns if a later event of the same aggregate is already PUBLISHED, because consumers would get the events in the wrong order. To
// find this out, it reads at most maxLaterEvents later events.
const maxLaterEvents = 100_000

// changeableStatuses contains the statuses of the events that each action can change, besides PreviewGroup.RedeliverablePending and Held.
var changeableStatuses = map[string][]string{
	"redeliver": {"PUBLISHED", "FAILED", "DEAD"},
	"correct":   {"FAILED", "DEAD"},
	"discard":   {"PENDING", "FAILED", "DEAD"},
}

// Preview selects and counts the events of a change. It warns about events that would not be changed. Before a redelivery, it also warns
// about problems that consumers may have, for example because they have already handled an event.
func (o *Outbox) Preview(ctx context.Context, c *Change) (_ *Preview, err error) {
	if err := c.Check(); err != nil {
		return nil, err
	}
	p, ids := &Preview{Selection: Selection{IDs: c.IDs}, Groups: []PreviewGroup{}, Warnings: []string{}}, c.IDs
	if len(ids) == 0 {
		if p.Selection, ids, err = o.selectEvents(ctx, c); err != nil {
			return nil, err
		}
	}
	if c.QueueByID != nil {
		if p.IDs, err = query(ctx, o, o.sql.SortNewestFirst, pgx.StrictNamedArgs{"event_ids": ids}, pgx.RowTo[string]); err != nil {
			return nil, fmt.Errorf("sorting the events: %w", o.explain(ctx, err))
		}
		slices.Reverse(p.IDs)
		p.Warnings = c.describeQueues()
	}
	if err := o.countSelected(ctx, p); err != nil {
		return nil, fmt.Errorf("previewing the events: %w", o.explain(ctx, err))
	}
	if missing := len(c.QueueByID) - int(p.Count); missing > 0 {
		p.Warnings = append(p.Warnings, fmt.Sprintf("%d of the given events are not in this outbox, and go nowhere: "+
			"they come from another one, or were pruned", missing))
	}
	if c.Filter.GivenUpBy != "" {
		p.Warnings = append(p.Warnings, GivenUpNote)
	}
	if p.Count == 0 {
		return p, nil
	}
	args := pgx.StrictNamedArgs{"event_ids": ids, "max_counted": MaxCountedWaiting}
	if p.Following, err = queryRow(ctx, o, o.sql.CountFollowing, args, pgx.RowTo[int]); err != nil {
		return nil, fmt.Errorf("counting events that wait for the selected ones: %w", o.explain(ctx, err))
	}
	if c.Action != "discard" {
		warnings, err := o.redeliveryWarnings(ctx, p, ids, c)
		if err != nil {
			return nil, fmt.Errorf("looking for what consumers may not expect: %w", o.explain(ctx, err))
		}
		p.Warnings = append(p.Warnings, warnings...)
	}
	if c.Action == "correct" && p.Following > 0 {
		p.Warnings = append(p.Warnings, "the events that follow are not corrected. If they have the same fault, run the command with "+
			"--status DEAD --status FAILED --status PENDING. Choose the events by --event-type or --ordering-key then, because an id or "+
			"--error does not match those that follow")
	}
	for _, g := range p.Groups {
		unchanged := g.Count - g.RedeliverablePending
		whyPending := ", and they do not wait for their destination"
		if c.Action == "correct" {
			unchanged = g.Count - g.Held
			whyPending = ", and they are not held"
		}
		if slices.Contains(changeableStatuses[c.Action], string(g.Status)) || unchanged == 0 {
			continue
		}
		warning := fmt.Sprintf("%d of type %s would stay as they are: %s", unchanged, g.Type, g.Status)
		if g.Status == event.Pending {
			warning += whyPending
		}
		p.Warnings = append(p.Warnings, warning)
	}
	return p, nil
}

// selectEvents returns the selection for the filter of a change, and the ids of its oldest maxLimit events.
//
// Without a status, the filter selects only events that can be changed. Otherwise a discard would work through all PUBLISHED events, and a
// redelivery would repeat events that a relay publishes while the user reads the preview.
func (o *Outbox) selectEvents(ctx context.Context, c *Change) (s Selection, ids []string, err error) {
	f := c.Filter
	if f.Status = f.statuses(); f.Status == nil {
		f.Status = changeableStatuses[c.Action]
	} else if c.Action != "redeliver" && slices.ContainsFunc(f.Status, func(status string) bool { return status != "PUBLISHED" }) {
		f.Status = slices.DeleteFunc(f.Status, func(status string) bool { return status == "PUBLISHED" }) // so that List sorts by sequence
	}
	ids, next, err := o.listIDs(ctx, f, PageRequest{Limit: maxLimit, OldestFirst: true})
	if err != nil || next == "" {
		return Selection{IDs: ids, Filter: FilterParams{Status: f.Status}}, ids, err
	}
	// There are too many ids to keep. Fixed times exclude the events that are inserted or published later.
	now, err := o.databaseTime(ctx)
	f.Since, f.Until = fixPeriod(f.Since, f.Until, now)
	if f.hasPublishingTime() {
		f.PublishedSince, f.PublishedUntil = fixPeriod(f.PublishedSince, f.PublishedUntil, now)
	}
	return Selection{Filter: f}, ids, err
}

// fixPeriod converts two times of a filter, which may be durations before now, to timestamps. The period ends now at the latest.
func fixPeriod(since, until string, now time.Time) (fixedSince, fixedUntil string) {
	if start := parseTime(since, now); start.Valid {
		fixedSince = start.Time.UTC().Format(time.RFC3339Nano)
	}
	if end := parseTime(until, now); end.Valid && end.Time.Before(now) {
		return fixedSince, end.Time.UTC().Format(time.RFC3339Nano)
	}
	return fixedSince, now.UTC().Format(time.RFC3339Nano)
}

// listIDs is like List, but returns only the ids and the next cursor.
func (o *Outbox) listIDs(ctx context.Context, f FilterParams, p PageRequest) (ids []string, next string, err error) {
	list, err := o.list(ctx, f, p, func(row pgx.CollectableRow) (Event, error) {
		e, err := pgx.RowToStructByName[Event](row)
		return Event{ID: e.ID, Sequence: e.Sequence}, err // the texts of maxLimit events could take a hundred megabytes
	})
	if err != nil {
		return nil, "", err
	}
	ids = make([]string, len(list.Events))
	for i := range ids {
		ids[i] = list.Events[i].ID.String()
	}
	return ids, list.Next, nil
}

// countSelected fills in the groups and the totals of p.
func (o *Outbox) countSelected(ctx context.Context, p *Preview) error {
	args, _, err := o.matchingArgs(ctx, p.Filter)
	if err != nil {
		return err
	}
	args["event_ids"], args["max_groups"] = p.IDs, batchSize
	type groupRow struct {
		PreviewGroup
		TotalCount int64
	}
	rows, err := query(ctx, o, o.statementsFor(p.Filter).Preview, args, pgx.RowToStructByName[groupRow])
	for _, row := range rows {
		p.Groups, p.Count = append(p.Groups, row.PreviewGroup), row.TotalCount
	}
	return err
}

// redeliveryRisks is the row of sql/statement/redelivery_warnings.sql.
type redeliveryRisks struct {
	LaterEventsRead  int        // number of newer events read for OvertakenCount, at most maxLaterEvents
	OvertakenCount   int        // number of events that are older than a PUBLISHED event of the same aggregate
	OvertakenID      *string    // one of these events
	ForgottenCount   int        // number of events that consumers may handle again, because their inbox rows may be deleted
	ForgottenID      *string    // one of these events
	OldestInboxRowAt *time.Time // time of the oldest inbox row of the consumer with the shortest history; nil if the inbox is empty
	SingleQueueCount int        // number of events that were redelivered to only one queue, and have not reached it
	ExampleQueue     *string    // the queue of one of these events
}

// redeliveryWarnings returns warnings about events that consumers would handle a second time, or after newer events. It also warns if
// events would reach other queues than the user may expect. It checks only the events in ids.
func (o *Outbox) redeliveryWarnings(ctx context.Context, p *Preview, ids []string, c *Change) ([]string, error) {
	// The statement reads the inbox, which any consumer can lock for as long as it likes.
	if err := checkTablesNotLocked(ctx, o.db, o.schema, []string{"inbox"}, false); err != nil {
		return nil, err
	}
	args := pgx.StrictNamedArgs{"event_ids": ids, "max_later": maxLaterEvents}
	risks, err := queryRow(ctx, o, o.sql.RedeliveryWarnings, args, pgx.RowToStructByName[redeliveryRisks])
	if err != nil {
		return nil, err
	}
	warnings := []string{}
	switch {
	case c.Queue != nil:
		warnings = append(warnings, fmt.Sprintf("if RabbitMQ has no queue %q, the events will fail, and their last error will say so", *c.Queue))
	case risks.SingleQueueCount > 0 && c.Action == "correct":
		warnings = append(warnings, fmt.Sprintf("%d of them were redelivered only to one queue, such as %q, and still go only there, "+
			"whatever their exchange and routing key are", risks.SingleQueueCount, *risks.ExampleQueue))
	case risks.SingleQueueCount > 0 && c.QueueByID == nil:
		warnings = append(warnings, fmt.Sprintf("%d of them were redelivered only to one queue, such as %q, and have not "+
			"reached it: unless you name it again, each queue that is bound for them gets them", risks.SingleQueueCount, *risks.ExampleQueue))
	}
	if p.IDs == nil {
		warnings = append(warnings, fmt.Sprintf("only the oldest %d events were checked for the warnings below", len(ids)))
	}
	if risks.LaterEventsRead == maxLaterEvents {
		warnings = append(warnings, fmt.Sprintf("many events were created later, and only the first %d of them were checked for "+
			"whether one of the same aggregate is already PUBLISHED", maxLaterEvents))
	}
	if risks.OvertakenCount > 0 {
		warnings = append(warnings, fmt.Sprintf("%d of them are older than an event of the same aggregate that is PUBLISHED "+
			"already, such as %s: a consumer that relies on the order of events may replace newer data with older", risks.OvertakenCount, *risks.OvertakenID))
	}
	if risks.ForgottenCount > 0 {
		warnings = append(warnings, fmt.Sprintf("%d of them are older than the oldest row of the inbox table for some consumer (%s), such as %s: "+
			"consumers that have handled them may not remember it, and handle them again",
			risks.ForgottenCount, risks.OldestInboxRowAt.Format(time.RFC3339), *risks.ForgottenID))
	}
	hasInbox := risks.OldestInboxRowAt != nil || c.QueueByID != nil // piped events come from an inbox
	if !hasInbox && slices.ContainsFunc(p.Groups, func(g PreviewGroup) bool { return g.Status == event.Published }) {
		warnings = append(warnings, "consumers may already have received the PUBLISHED events, and the inbox table here is empty: make sure that "+
			"consumers remember in another way which events they have handled")
	}
	return warnings, nil
}
