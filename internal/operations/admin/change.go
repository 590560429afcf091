package admin

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/dustin/go-humanize/english"
	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype/zeronull"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/chans"
	"github.com/outbox-relay/outbox-relay/scanner"
	"github.com/outbox-relay/outbox-relay/sql"
)

// Request is what all changes by operators have in common.
type Request struct {
	Action string `json:"-"`       // redeliver, correct or discard for a Change; pause or resume for a PauseChange
	Reason string `json:"reason"`  // saved in the audit table, and in the timeline of each event
	By     string `json:"by"`      // the operator's name, saved in addition to the database role
	DryRun bool   `json:"dry_run"` // whether the operator only wants a preview, which needs no reason
}

// maxTextLength is the maximum length in bytes of Request.Reason and Request.By. They must be short, because each changed event stores them.
const maxTextLength = 1000

func (r *Request) check(e *ParamError) {
	e.require(r.DryRun || strings.TrimSpace(r.Reason) != "", "give a reason, which is saved in the audit table")
	e.require(max(len(r.Reason), len(r.By)) <= maxTextLength, fmt.Sprintf("the reason and the name must be shorter, at most %d bytes", maxTextLength))
}

// Change is a request to redeliver, correct or discard events. Several goroutines may apply it to different outboxes, which then share its
// rate.
type Change struct {
	Request
	IDs    []string     `json:"ids"`    // the events, in the order in which they are redelivered
	Filter FilterParams `json:"filter"` // selects the events if there are no IDs
	Rate   float64      `json:"rate"`   // maximum number of events to redeliver per second, or 0 for no limit
	Queue  *string      `json:"queue"`  // the only queue that gets redelivered events; nil for all that are bound for them

	// QueueByID maps each of IDs to the queue that gets it. Queue overrides it. If it is not nil, the events are
	// redelivered in the order in which they were inserted.
	QueueByID map[string]string `json:"-"`

	Correction *Correction `json:"-"` // nil unless Action is correct

	mu          sync.Mutex
	nextBatchAt time.Time // when Rate allows the next batch
}

// Check returns a *ParamError if the change is invalid. Preview and Apply call it, too.
func (c *Change) Check() error {
	e := c.Filter.check()
	if c.Correction != nil {
		c.Correction.check(e)
	} else {
		e.require(c.Action == "redeliver" || c.Action == "discard", "choose what to do: redeliver or discard")
	}
	e.require(len(c.IDs) > 0 || !c.Filter.Empty(), "choose at least one event: give ids, or a filter such as the status DEAD")
	e.require(len(c.IDs) == 0 || c.Filter.Empty(), "give either ids or a filter, not both")
	e.require(!slices.ContainsFunc(c.IDs, func(id string) bool { return uuid.Validate(id) != nil }), "an event's id is a UUID")
	e.require(c.Rate >= 0 && c.Rate <= 1e6, "the rate must be a number of events per second, such as 100")
	e.require(c.Queue == nil || len(*c.Queue) >= 1 && len(*c.Queue) <= 255, "queue must be the name of a queue, with 1 to 255 bytes")
	e.require(c.Action == "redeliver" || c.Rate == 0 && c.Queue == nil, "a rate and a queue are only for redeliver")
	c.check(e)
	return e.orNil()
}

// Question returns the question that confirms the change of count events.
func (c *Change) Question(count int64) string {
	events := english.Plural(int(count), "event", "")
	switch c.Action {
	case "discard":
		return "Discard " + events + " for good?"
	case "correct":
		return "Correct and send " + events + "?"
	}
	return "Send again " + events + c.describeOptions() + "?"
}

// Describe returns lines that sum up the result of the change.
func (c *Change) Describe(r Result) (text string) {
	for _, remark := range r.Remarks {
		text += fmt.Sprintf("not changed: %s: %s\n", remark.ID, remark.Error)
	}
	text += english.Plural(int(r.Changed), "event", "")
	switch c.Action {
	case "discard":
		text += " discarded\n"
	case "correct":
		text += " will be sent as corrected\n"
	default:
		text += " will be sent again" + c.describeOptions() + "\n"
	}
	if r.Skipped > 0 {
		text += english.Plural(int(r.Skipped), "event was", "events were") + " not changed, because the status has changed since the preview\n"
	}
	return text
}

func (c *Change) describeOptions() (text string) {
	if c.Queue != nil {
		text = fmt.Sprintf(" only to queue %q", *c.Queue)
	}
	if c.Rate > 0 {
		text += fmt.Sprintf(", %g a second", c.Rate)
	}
	return text
}

// Result sums up what Apply has done.
type Result struct {
	Changed   int64    `json:"done"`
	Unchanged int64    `json:"refused"` // number of events that could not be changed
	Remarks   []Remark `json:"remarks"` // the first maxRemarks of these
	Skipped   int64    `json:"skipped"` // number of events that were left out, because their status has changed since the preview
}

// Done returns the number of events that have been handled.
func (r Result) Done() int64 { return r.Changed + r.Unchanged }

// Remark is a row of the SQL functions redeliver, correct and discard.
type Remark struct {
	ID      uuid.UUID `json:"id"`
	Changed bool      `json:"-"`
	Error   string    `json:"remark"` // why the event was not changed
}

func (r *Result) add(remarks ...Remark) {
	for _, remark := range remarks {
		if remark.Changed {
			r.Changed++
		} else if r.Unchanged++; len(r.Remarks) < maxRemarks {
			r.Remarks = append(r.Remarks, remark)
		}
	}
}

const (
	maxRemarks = 100
	// batchSize is the maximum number of events that are changed in one transaction, which takes some tens of milliseconds.
	batchSize = 1000
	// A redelivery of more than maxLiveRedelivery events gives way to live events. The SQL functions have the same limit.
	maxLiveRedelivery = 100
)

// Apply changes the events that Preview has selected. It changes up to a thousand events in one transaction, with a rate only those of one
// second, and then calls progress. After an error, or if ctx is done, the remaining events are not changed.
func (o *Outbox) Apply(ctx context.Context, c *Change, s Selection, progress func(Result)) (Result, error) {
	r := Result{Remarks: []Remark{}}
	if err := c.Check(); err != nil {
		return r, err
	}
	statement, size := o.sql.Discard, batchSize
	args := pgx.StrictNamedArgs{"reason": c.Reason, "os_user": zeronull.Text(c.By), "statuses": s.Filter.statuses()}
	switch c.Action {
	case "redeliver":
		statement = o.sql.Redeliver
		args["bulk"] = s.Count > maxLiveRedelivery
		args["rate"] = nil
	case "correct":
		statement = o.sql.Correct
		maps.Copy(args, c.Correction.args())
		args["bulk"] = s.Count > maxLiveRedelivery
	}
	if c.Rate > 0 {
		size, args["rate"] = int(min(max(c.Rate, 1), batchSize)), c.Rate
	}
	// If PostgreSQL returns an error because of some events, Bisect changes only the others.
	change := func(ctx context.Context, ids []string) error {
		args["event_ids"] = ids
		remarks, err := query(ctx, o, statement, args, pgx.RowToStructByName[Remark])
		if err == nil {
			r.add(remarks...)
		}
		return err
	}
	refused := func(id string, err error) {
		r.add(Remark{ID: uuid.MustParse(id), Error: "the database refuses to change it: " + err.Error()})
	}
	err := o.forEachBatch(ctx, c.Action, s, size, func(ids []string) error {
		if err := c.waitForTurn(ctx, len(ids)); err != nil {
			return err
		}
		if _, err := sql.ReadVersion(ctx, o.db, o.schema); err != nil { // for each batch, because a redelivery at a rate may take hours
			return err
		}
		defer func() { progress(r) }()
		for queue, ids := range c.groupByQueue(ids) {
			if c.Action == "redeliver" {
				args["queue"] = zeronull.Text(queue)
			}
			if err := scanner.Bisect(ctx, ids, change, refused); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return r, fmt.Errorf("after %d events were changed: %w", r.Changed, o.explain(ctx, err))
	}
	r.Skipped = max(s.Count-r.Done(), 0)
	return r, nil
}

// forEachBatch splits the selected events into batches of up to size events, and calls change with the ids of each batch.
//
// The order depends on the action:
//   - A redelivery takes ids in the given order, and the events of a filter oldest first.
//   - A discard begins with the newest event. Each transaction releases the events that waited for the discarded ones, so in another order
//     relays would send events that are about to be discarded.
//   - A correction begins with the held events, so that none is released before it is corrected. FAILED and DEAD events follow oldest
//     first, because those that hold no ordering key are sent in the order of their batches.
func (o *Outbox) forEachBatch(ctx context.Context, action string, s Selection, size int, change func(ids []string) error) error {
	changeInBatches := func(ids []string) error {
		for batch := range slices.Chunk(ids, size) {
			if err := change(batch); err != nil {
				return err
			}
		}
		return nil
	}
	if s.IDs != nil {
		ids, err := o.sortIDs(ctx, action, s.IDs)
		if err != nil {
			return err
		}
		return changeInBatches(ids)
	}
	filters := []FilterParams{s.Filter}
	if action == "correct" {
		filters = splitPendingFirst(s.Filter)
	}
	for _, filter := range filters {
		// The pages are large, because PostgreSQL may read all remaining events for each.
		page := PageRequest{Limit: maxLimit, OldestFirst: action != "discard"}
		for {
			ids, next, err := o.listIDs(ctx, filter, page)
			if err != nil {
				return err
			}
			if err := changeInBatches(ids); err != nil {
				return err
			}
			if next == "" {
				break
			}
			page.After = next
		}
	}
	return nil
}

// sortIDs returns ids in the order in which the action must change their events (see forEachBatch).
func (o *Outbox) sortIDs(ctx context.Context, action string, ids []string) ([]string, error) {
	args := pgx.StrictNamedArgs{"event_ids": ids}
	switch action {
	case "discard":
		return query(ctx, o, o.sql.SortNewestFirst, args, pgx.RowTo[string])
	case "correct":
		return query(ctx, o, o.sql.SortForCorrection, args, pgx.RowTo[string])
	}
	return ids, nil
}

// splitPendingFirst splits a filter that allows PENDING and other statuses into one for PENDING, and one for the others.
func splitPendingFirst(f FilterParams) []FilterParams {
	others := f
	others.Status = slices.DeleteFunc(f.statuses(), func(status string) bool { return status == string(event.Pending) })
	if len(others.Status) == 0 || len(others.Status) == len(f.Status) {
		return []FilterParams{f}
	}
	pending := f
	pending.Status = []string{string(event.Pending)}
	return []FilterParams{pending, others}
}

var errStopped = errors.New("stopped: the remaining events were not changed")

// waitForTurn waits until the rate allows a batch of n events. It returns errStopped if ctx is done first.
func (c *Change) waitForTurn(ctx context.Context, n int) error {
	c.mu.Lock()
	wait := max(time.Until(c.nextBatchAt), 0)
	if c.Rate > 0 {
		c.nextBatchAt = time.Now().Add(wait).Add(event.ToDuration(float64(n) / c.Rate))
	}
	c.mu.Unlock()
	if !chans.Sleep(ctx, wait, nil) {
		return errStopped
	}
	return nil
}
