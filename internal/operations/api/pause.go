package api

import (
	"context"
	"encoding/json"
	"net/http"
	"strings"

	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
)

// pauseRequest is the body of POST /api/pause and POST /api/resume.
type pauseRequest struct {
	EventType json.RawMessage `json:"event_type"` // left out for the whole outbox; raw, so that a null by mistake is noticed
	Reason    string          `json:"reason"`
	By        string          `json:"by"` // the person who asks for the change, for the audit table
}

// pauseEndpoint returns the endpoint for the action "pause" or "resume". apply is the method of admin.Outbox for this action.
func (s *server) pauseEndpoint(action string, apply func(context.Context, *string, admin.ChangeOptions) (admin.PauseResult, error)) endpoint {
	return func(r *http.Request) (any, error) {
		var request pauseRequest
		if err := decodeBody(r, &request); err != nil {
			return nil, err
		}
		var eventType *string
		if request.EventType != nil && (json.Unmarshal(request.EventType, &eventType) != nil || eventType == nil || *eventType == "") {
			return nil, badRequest("event_type must be the name of a type; for the whole outbox, leave it out")
		}
		if strings.TrimSpace(request.Reason) == "" {
			return nil, badRequest("reason must not be empty: it is saved in the audit table")
		}
		result, err := apply(r.Context(), eventType, admin.ChangeOptions{Reason: request.Reason, OSUser: request.By})
		if result.Changed {
			s.opts.Logger.Info("pause changed through the API", "action", action, "scope", admin.DescribeScope(eventType),
				"by", request.By, "reason", request.Reason)
		}
		return result, err
	}
}
