package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/scanner"
	"github.com/outbox-relay/outbox-relay/sql"
)

// Selection selects the events to redeliver or discard, either by their ids or with a filter.
type Selection struct {
	IDs    []uuid.UUID // the events, in the order in which they are redelivered; nil selects all that match Filter, the oldest first
	Filter Filter      // if IDs is set, only Filter.Statuses is used: events that have another status by now are not changed
}

// Select selects the events that match params, for a redelivery (if isRedelivery is true) or for a discard. The selection stays the same while
// the user reads the preview. But if more than maxPinnedEvents events match, it also includes events that match only later, for example because
// they fail. It never includes events that are inserted later.
//
// If params has no status, Select selects only events that can be changed. Otherwise a discard would work through all PUBLISHED events, and a
// redelivery would repeat events that a relay publishes while the user reads the preview.
func (o *Outbox) Select(ctx context.Context, params FilterParams, isRedelivery bool) (s Selection, err error) {
	if s.Filter, err = o.ParseFilter(ctx, params); err != nil {
		return s, err
	}
	if s.Filter.createdBefore, err = o.databaseTime(ctx); err != nil {
		return s, err
	}
	if len(s.Filter.Statuses) == 0 {
		s.Filter.Statuses = discardableStatuses
		if isRedelivery {
			s.Filter.Statuses = redeliverableStatuses
		}
	}
	return o.pinIDs(ctx, s)
}

// ChangeOptions are the options of Redeliver, Discard, Pause and Resume.
type ChangeOptions struct {
	Reason string // why the operator changes the events; saved in the audit table and in the timeline of each event
	OSUser string // the operator's user name on the client machine, saved in addition to the database role

	// Only Redeliver uses these options:
	Rate  float64 // maximum number of events to send per second, or 0 for no limit
	Queue string  // if set, only this queue gets the events; if empty, all queues that are bound for them
}

// ChangeResult says whether Redeliver or Discard has changed an event. Its names in JSON are those of the columns that the SQL functions
// redeliver and discard return.
type ChangeResult struct {
	ID      uuid.UUID `json:"id"`
	Changed bool      `json:"done"`
	Error   string    `json:"remark,omitempty"` // why the event was not changed; empty if it was changed
}

// Preview describes the selected events before they are redelivered or discarded.
type Preview struct {
	Count     int64          `json:"count"`
	Groups    []PreviewGroup `json:"groups"`    // one for each event type and status, the largest first
	Oldest    *time.Time     `json:"oldest"`    // when the oldest event was created; null if there are no events
	Newest    *time.Time     `json:"newest"`    // when the newest event was created; null if there are no events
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
}

const (
	// batchSize is the maximum number of events that are changed in one transaction, which takes some tens of milliseconds.
	batchSize = 1000
	// A redelivery of more than maxLiveRedelivery events gives way to live events. The SQL function redeliver has the same limit.
	maxLiveRedelivery = 100
	// maxCheckedEvents is the maximum number of events for which Preview looks for problems, such as a wrong order. If a filter selects more,
	// Preview counts all of them, but looks only at the newest.
	maxCheckedEvents = 10_000
	// Preview warns if a later event of the same aggregate is already PUBLISHED, because consumers would get the events in the wrong order. To
	// find this out, it reads at most maxLaterEvents later events.
	maxLaterEvents = 100_000
)

// Events with these statuses can be redelivered or discarded. Preview warns if other events are selected, except PreviewGroup.RedeliverablePending.
var (
	redeliverableStatuses = []event.Status{event.Published, event.Failed, event.Dead}
	discardableStatuses   = []event.Status{event.Pending, event.Failed, event.Dead}
)

// Preview counts the selected events before they are redelivered (if isRedelivery is true) or discarded. It warns about events that would
// not be changed. Before a redelivery, it also warns about problems that consumers may have, for example because they have already handled
// an event. If queue is not empty, only this queue would get the events.
func (o *Outbox) Preview(ctx context.Context, s Selection, isRedelivery bool, queue string) (*Preview, error) {
	p, err := o.countSelected(ctx, s)
	if err != nil {
		return nil, fmt.Errorf("previewing the events: %w", o.explain(ctx, err))
	}
	if p.Count == 0 {
		return p, nil
	}
	ids, err := o.idsToCheck(ctx, s)
	if err != nil {
		return nil, fmt.Errorf("previewing the events: %w", o.explain(ctx, err))
	}
	args := pgx.StrictNamedArgs{"event_ids": ids, "max_counted": MaxCountedWaiting}
	if p.Following, err = queryRow(ctx, o, o.sql.CountFollowing, args, pgx.RowTo[int]); err != nil {
		return nil, fmt.Errorf("counting events that wait for the selected ones: %w", o.explain(ctx, err))
	}
	if isRedelivery {
		if p.Warnings, err = o.redeliveryWarnings(ctx, s, p, ids, queue); err != nil {
			return nil, fmt.Errorf("looking for what consumers may not expect: %w", o.explain(ctx, err))
		}
	}
	changeableStatuses := discardableStatuses
	if isRedelivery {
		changeableStatuses = redeliverableStatuses
	}
	for _, g := range p.Groups {
		unchanged := g.Count - g.RedeliverablePending
		if slices.Contains(changeableStatuses, g.Status) || unchanged == 0 {
			continue
		}
		warning := fmt.Sprintf("%d of type %s would stay as they are: %s", unchanged, g.Type, g.Status)
		if g.Status == event.Pending {
			warning += ", and they do not wait for their destination"
		}
		p.Warnings = append(p.Warnings, warning)
	}
	return p, nil
}

// countSelected returns a preview of the selected events, without warnings.
func (o *Outbox) countSelected(ctx context.Context, s Selection) (*Preview, error) {
	hasNonV7IDs, err := o.hasNonV7IDs(ctx)
	if err != nil {
		return nil, err
	}
	args := s.Filter.matchingArgs(hasNonV7IDs)
	args["event_ids"], args["max_groups"] = nil, batchSize
	if s.IDs != nil {
		args["event_ids"] = uuidTexts(s.IDs)
	}
	type groupRow struct {
		PreviewGroup
		TotalCount               int64
		TotalOldest, TotalNewest *time.Time
	}
	rows, err := query(ctx, o, o.sql.Preview, args, pgx.RowToStructByName[groupRow])
	p := &Preview{Groups: make([]PreviewGroup, len(rows)), Warnings: []string{}}
	for i, row := range rows {
		p.Groups[i], p.Count, p.Oldest, p.Newest = row.PreviewGroup, row.TotalCount, row.TotalOldest, row.TotalNewest
	}
	return p, err
}

// idsToCheck returns the ids of the selected events as text. If the events are selected by a filter, it returns only the newest
// maxCheckedEvents of them.
func (o *Outbox) idsToCheck(ctx context.Context, s Selection) ([]string, error) {
	if s.IDs != nil {
		return uuidTexts(s.IDs), nil
	}
	list, err := o.List(ctx, s.Filter, PageRequest{Limit: maxCheckedEvents})
	if err != nil {
		return nil, err
	}
	ids := make([]string, len(list.Events))
	for i := range list.Events {
		ids[i] = list.Events[i].ID.String()
	}
	return ids, nil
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
// events would reach other queues than the user may expect. The parameter queue names the only queue to which the events will be sent
// again; "" means all queues. redeliveryWarnings checks only the events in ids. These are all selected events, or if a filter selects very
// many, the newest of them.
func (o *Outbox) redeliveryWarnings(ctx context.Context, s Selection, p *Preview, ids []string, queue string) ([]string, error) {
	args := pgx.StrictNamedArgs{"event_ids": ids, "max_later": maxLaterEvents}
	risks, err := queryRow(ctx, o, o.sql.RedeliveryWarnings, args, pgx.RowToStructByName[redeliveryRisks])
	if err != nil {
		return nil, err
	}
	warnings := []string{}
	if queue != "" {
		warnings = append(warnings, fmt.Sprintf("if RabbitMQ has no queue %q, the events will fail, and their last error will say so", queue))
	} else if risks.SingleQueueCount > 0 {
		warnings = append(warnings, fmt.Sprintf("%d of them were redelivered only to one queue, such as %q, and have not "+
			"reached it: unless you name it again, each queue that is bound for them gets them", risks.SingleQueueCount, *risks.ExampleQueue))
	}
	if p.Count > maxCheckedEvents && s.IDs == nil {
		warnings = append(warnings, fmt.Sprintf("only the newest %d events were checked for the warnings below", maxCheckedEvents))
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
	if risks.OldestInboxRowAt == nil && slices.ContainsFunc(p.Groups, func(g PreviewGroup) bool { return g.Status == event.Published }) {
		warnings = append(warnings, "consumers may already have received the PUBLISHED events, and the inbox table here is empty: make sure that "+
			"consumers remember in another way which events they have handled")
	}
	return warnings, nil
}

// uuidTexts returns ids as text, which pgx can send to PostgreSQL without a prepared statement.
func uuidTexts(ids []uuid.UUID) []string {
	list := make([]string, len(ids))
	for i, id := range ids {
		list[i] = id.String()
	}
	return list
}

// Redeliver makes relays send the selected events again. It changes up to a thousand events in one transaction, and then calls report with
// the results. If options.Rate is set, a transaction changes only as many events as may be sent in one second, and Redeliver waits before
// the next transaction. If ctx is done, the remaining events are not changed.
func (o *Outbox) Redeliver(ctx context.Context, s Selection, options ChangeOptions, report func([]ChangeResult)) error {
	size, rate := batchSize, any(nil)
	if options.Rate > 0 {
		size, rate = int(min(max(options.Rate, 1), batchSize)), options.Rate
	}
	var nextBatchAt time.Time
	total := 0
	args := pgx.StrictNamedArgs{
		"reason": options.Reason, "rate": rate, "os_user": nullIfEmpty(options.OSUser), "queue": nullIfEmpty(options.Queue),
		"statuses": s.Filter.statusTexts(),
	}
	return o.forEachBatch(ctx, s, size, true, func(ids []uuid.UUID) error {
		total += len(ids)
		args["bulk"] = total > maxLiveRedelivery // so that a small last batch does not overtake the others
		if err := sleepUntil(ctx, nextBatchAt); err != nil {
			return err
		}
		if options.Rate > 0 {
			nextBatchAt = time.Now().Add(event.ToDuration(float64(len(ids)) / options.Rate))
		}
		return o.changeBatch(ctx, "sending events again", o.sql.Redeliver, ids, args, report)
	})
}

// Discard discards the selected events, so that they are never sent. It changes up to a thousand events in one transaction, and then calls
// report with the results. If ctx is done, the remaining events are not changed.
//
// Discard begins with the newest event. Each transaction releases the events that waited for the discarded ones, so in another order relays
// would send events that are about to be discarded.
func (o *Outbox) Discard(ctx context.Context, s Selection, options ChangeOptions, report func([]ChangeResult)) error {
	args := pgx.StrictNamedArgs{"reason": options.Reason, "os_user": nullIfEmpty(options.OSUser), "statuses": s.Filter.statusTexts()}
	if s.IDs != nil {
		var err error
		s.IDs, err = query(ctx, o, o.sql.SortNewestFirst, pgx.StrictNamedArgs{"event_ids": uuidTexts(s.IDs)}, pgx.RowTo[uuid.UUID])
		if err != nil {
			return fmt.Errorf("discarding events: %w", o.explain(ctx, err))
		}
	} else if len(s.Filter.Statuses) > 1 { // with PUBLISHED events, which can't be discarded anyway, List would sort by id
		s.Filter.Statuses = slices.DeleteFunc(slices.Clone(s.Filter.Statuses), func(status event.Status) bool { return status == event.Published })
		if len(s.Filter.Statuses) == 0 {
			return nil
		}
	}
	return o.forEachBatch(ctx, s, batchSize, false, func(ids []uuid.UUID) error {
		return o.changeBatch(ctx, "discarding events", o.sql.Discard, ids, args, report)
	})
}

// forEachBatch splits the selected events into batches of up to size events, and calls change with the ids of each batch. oldestFirst
// is the order of events that are selected by a filter.
func (o *Outbox) forEachBatch(ctx context.Context, s Selection, size int, oldestFirst bool, change func([]uuid.UUID) error) error {
	changeAll := func(ids []uuid.UUID) error {
		for batch := range slices.Chunk(ids, size) {
			if err := change(batch); err != nil {
				return err
			}
		}
		return nil
	}
	if s.IDs != nil {
		return changeAll(s.IDs)
	}
	// With some statuses PostgreSQL reads all remaining events for each page, so request large pages.
	page := PageRequest{Limit: maxPinnedEvents, OldestFirst: oldestFirst}
	for {
		list, err := o.List(ctx, s.Filter, page)
		if err != nil {
			return err
		}
		ids := make([]uuid.UUID, len(list.Events))
		for i := range list.Events {
			ids[i] = list.Events[i].ID
		}
		if err := changeAll(ids); err != nil {
			return err
		}
		if page.After = list.Next; page.After == "" {
			return nil
		}
	}
}

// changeBatch runs a statement that changes the events with these ids, and calls report with the results. If PostgreSQL returns an error
// because of some events, changeBatch changes only the others. operation describes the statement in the returned error, such as "discarding
// events".
func (o *Outbox) changeBatch(
	ctx context.Context, operation, statement string, ids []uuid.UUID, args pgx.StrictNamedArgs, report func([]ChangeResult),
) error {
	if _, err := sql.ReadVersion(ctx, o.db, o.schema); err != nil { // for each batch, because a redelivery at a rate may take hours
		return fmt.Errorf("%s: %w", operation, o.explain(ctx, err))
	}
	err := scanner.Bisect(ctx, ids, func(ctx context.Context, ids []uuid.UUID) error {
		args["event_ids"] = uuidTexts(ids)
		results, err := query(ctx, o, statement, args, pgx.RowToStructByName[ChangeResult])
		if err == nil && len(ids) > 0 {
			report(results)
		}
		return err
	}, func(id uuid.UUID, err error) {
		report([]ChangeResult{{ID: id, Error: "the database refuses to change it: " + err.Error()}})
	})
	if err != nil {
		return fmt.Errorf("%s: %w", operation, o.explain(ctx, err))
	}
	return nil
}

// nullIfEmpty returns s, or nil if s is empty. As an argument of a statement, nil becomes NULL.
func nullIfEmpty(s string) any {
	if s == "" {
		return nil
	}
	return s
}

var errStopped = errors.New("stopped: the remaining events were not changed")

// sleepUntil waits until t. It returns errStopped if ctx is done first.
func sleepUntil(ctx context.Context, t time.Time) error {
	timer := time.NewTimer(time.Until(t))
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return errStopped
	}
}
