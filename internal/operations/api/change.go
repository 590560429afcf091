package api

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net/http"

	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
)

// change returns the endpoint for the action "redeliver" or "discard". It responds with an admin.Result, or in a dry run with the preview.
func (s *server) change(action string) endpoint {
	return func(r *http.Request) (any, error) {
		change := &admin.Change{Request: admin.Request{Action: action}}
		if err := decodeBody(r, change); err != nil {
			return nil, err
		}
		ctx := r.Context()
		if change.DryRun {
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, s.opts.ReadTimeout)
			defer cancel()
		}
		preview, err := s.outbox.Preview(ctx, change)
		if err != nil || change.DryRun {
			return preview, err
		}
		result, err := s.outbox.Apply(ctx, change, preview.Selection, func(admin.Result) {})
		s.opts.Logger.Info("events changed through the API", "action", action, "events", result.Changed, "refused", result.Unchanged,
			"by", change.By, "reason", change.Reason)
		return result, err
	}
}

// changePause returns the endpoint for the action "pause" or "resume".
func (s *server) changePause(action string) endpoint {
	return func(r *http.Request) (any, error) {
		change := &admin.PauseChange{Request: admin.Request{Action: action}}
		if err := decodeBody(r, change); err != nil {
			return nil, err
		}
		result, err := s.outbox.ChangePause(r.Context(), change)
		if result.Changed && !change.DryRun {
			s.opts.Logger.Info("pause changed through the API", "action", action, "scope", admin.DescribeScope(change.EventType),
				"by", change.By, "reason", change.Reason)
		}
		return result, err
	}
}

// decodeBody decodes the JSON object in the body of r into request. Unknown fields and empty values are errors.
func decodeBody(r *http.Request, request any) error {
	body, err := io.ReadAll(r.Body)
	var members map[string]any
	if err == nil {
		decoder := json.NewDecoder(bytes.NewReader(body))
		decoder.DisallowUnknownFields()
		err = decoder.Decode(request)
	}
	if err == nil { // only now, because a body of another shape could take fifty times its size in memory
		err = json.Unmarshal(body, &members)
	}
	if err != nil {
		return badRequest("the body is not as described in docs/operations-page.md: " + err.Error())
	}
	return checkNotEmpty(members)
}

// checkNotEmpty returns an error if a JSON object contains an empty value. A client may send {"aggregate_id": ""} or {"event_type": null} by
// mistake, and would then change the events of all aggregates, or pause the whole outbox.
func checkNotEmpty(members map[string]any) error {
	for name, value := range members {
		if list, isList := value.([]any); value == nil || value == "" || isList && len(list) == 0 {
			return badRequest(name + " must not be empty; if it does not apply, leave it out")
		}
		object, _ := value.(map[string]any)
		if err := checkNotEmpty(object); err != nil {
			return err
		}
	}
	return nil
}
