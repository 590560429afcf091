package admin

import (
	"context"
	"time"

	"github.com/google/uuid"
)

// PinParams returns params with fixed times, so that they do not match events that are inserted later. For example, it replaces 90m by the
// time 90 minutes ago. If Until is empty or in the future, it becomes the current time.
func (o *Outbox) PinParams(ctx context.Context, params FilterParams) (FilterParams, error) {
	now, err := o.databaseTime(ctx)
	if err != nil {
		return params, err
	}
	f, paramErrs := params.Parse(now)
	if paramErrs != nil {
		return params, paramErrs[0]
	}
	if !f.Since.IsZero() {
		params.Since = f.Since.UTC().Format(time.RFC3339Nano)
	}
	if f.Until.IsZero() || f.Until.After(now) {
		f.Until = now
	}
	params.Until = f.Until.UTC().Format(time.RFC3339Nano)
	return params, nil
}

// maxPinnedEvents is the maximum number of events for which pinIDs stores the ids.
const maxPinnedEvents = 10_000

// pinIDs replaces a selection by filter with the ids of the events that match now. If more than maxPinnedEvents events match, it returns s
// unchanged.
func (o *Outbox) pinIDs(ctx context.Context, s Selection) (Selection, error) {
	list, err := o.List(ctx, s.Filter, PageRequest{Limit: maxPinnedEvents, OldestFirst: true})
	if err != nil || list.Next != "" {
		return s, err
	}
	s.IDs = make([]uuid.UUID, len(list.Events))
	for i := range list.Events {
		s.IDs[i] = list.Events[i].ID
	}
	return s, nil
}
