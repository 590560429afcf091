package api

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"

	"github.com/google/uuid"

	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
)

// changeRequest is the body of POST /api/redeliver and POST /api/discard. Either IDs or Filter selects the events.
type changeRequest struct {
	IDs    []uuid.UUID `json:"ids"`
	Filter *filter     `json:"filter"`
	Reason string      `json:"reason"`
	By     string      `json:"by"`      // the person who asks for the change, for the audit table
	Rate   float64     `json:"rate"`    // maximum number of events to send per second, only for redeliver; 0 means no limit
	Queue  *string     `json:"queue"`   // the only queue that gets the events, only for redeliver; null means all queues
	DryRun bool        `json:"dry_run"` // whether to return only a preview, and change nothing
}

// filter is a filter without empty values. A client may send {"aggregate_id": ""} by mistake, and would then change the events of all
// aggregates.
type filter struct{ admin.FilterParams }

// UnmarshalJSON returns an error if a value is empty, or if there is no such parameter.
func (f *filter) UnmarshalJSON(text []byte) error {
	var values map[string]any
	if err := json.Unmarshal(text, &values); err != nil {
		return err
	}
	for name, value := range values {
		if list, isList := value.([]any); value == nil || value == "" || isList && len(list) == 0 {
			return fmt.Errorf("%s in the filter must not be empty; leave it out instead", name)
		}
	}
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	return d.Decode(&f.FilterParams)
}

// changeResponse is the response to a changeRequest that is not a dry run.
type changeResponse struct {
	Done    int                  `json:"done"`    // number of changed events
	Refused int                  `json:"refused"` // number of events that were not changed
	Remarks []admin.ChangeResult `json:"remarks"` // the first maxRemarks refused events, with the reasons
	Skipped int                  `json:"skipped"` // number of events that were left out, because their status has changed since they were selected
}

// maxRemarks is the maximum number of refused events that a response lists. Further ones are only counted.
const maxRemarks = 100

// add adds the results of a batch to the response.
func (c *changeResponse) add(results []admin.ChangeResult) {
	for _, r := range results {
		if r.Changed {
			c.Done++
			continue
		}
		c.Refused++
		if len(c.Remarks) < maxRemarks {
			c.Remarks = append(c.Remarks, r)
		}
	}
}

func (s *server) redeliver(r *http.Request) (any, error) {
	return s.change(r, "redeliver", s.outbox.Redeliver)
}

func (s *server) discard(r *http.Request) (any, error) {
	return s.change(r, "discard", s.outbox.Discard)
}

// change redelivers or discards the events that the request selects, or returns a preview if the request is a dry run. action is
// "redeliver" or "discard", and apply is the method of admin.Outbox for this action.
func (s *server) change(r *http.Request, action string,
	apply func(context.Context, admin.Selection, admin.ChangeOptions, func([]admin.ChangeResult)) error,
) (any, error) {
	request, err := readChangeRequest(r)
	if err != nil {
		return nil, err
	}
	ctx, isRedelivery, queue := r.Context(), action == "redeliver", ""
	if request.Queue != nil {
		queue = *request.Queue
	}
	if request.DryRun {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, s.opts.ReadTimeout)
		defer cancel()
	}
	selection := admin.Selection{IDs: request.IDs}
	if request.Filter != nil {
		if selection, err = s.outbox.Select(ctx, request.Filter.FilterParams, isRedelivery); err != nil {
			return nil, err
		}
	}
	if request.DryRun {
		return s.outbox.Preview(ctx, selection, isRedelivery, queue)
	}
	response := changeResponse{Remarks: []admin.ChangeResult{}}
	options := admin.ChangeOptions{Reason: request.Reason, OSUser: request.By, Rate: request.Rate, Queue: queue}
	err = apply(ctx, selection, options, response.add)
	if err == nil && request.Filter != nil { // ids may contain duplicates, and are changed whatever their status is
		response.Skipped = max(len(selection.IDs)-response.Done-response.Refused, 0)
	}
	s.opts.Logger.Info("events changed through the API", "action", action, "events", response.Done, "refused", response.Refused,
		"by", request.By, "reason", request.Reason)
	if err != nil {
		return nil, fmt.Errorf("after %d events were changed: %w", response.Done, err)
	}
	return response, nil
}

// readChangeRequest decodes and checks the body of a request to redeliver or discard events.
func readChangeRequest(r *http.Request) (request changeRequest, err error) {
	if err := decodeBody(r, &request); err != nil {
		return request, err
	}
	switch {
	case len(request.IDs) > 0 && request.Filter != nil:
		return request, badRequest("give either ids or a filter, not both")
	case request.Rate < 0:
		return request, badRequest("rate must not be negative")
	case request.Queue != nil && *request.Queue == "":
		return request, badRequest("queue must be the name of a queue; leave it out to send the events to all queues")
	case len(request.IDs) == 0 && request.Filter == nil:
		return request, badRequest("give ids, or a filter")
	case request.Filter != nil && request.Filter.Empty():
		return request, badRequest("an empty filter would select all events: give at least a status")
	case request.Reason == "" && !request.DryRun:
		return request, badRequest("reason must not be empty: it is saved with the events")
	}
	return request, nil
}

// decodeBody decodes the JSON object in the body of r into request. Unknown fields are an error.
func decodeBody(r *http.Request, request any) error {
	body := json.NewDecoder(r.Body)
	body.DisallowUnknownFields()
	if err := body.Decode(request); err != nil {
		return badRequest("the body is not as described in docs/api.md: " + err.Error())
	}
	if _, err := body.Token(); err != io.EOF {
		return badRequest("the body must be a single JSON object")
	}
	return nil
}
