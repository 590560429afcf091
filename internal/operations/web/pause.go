package web

import (
	"context"
	"net/http"
	"strings"

	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
)

// pauses returns the data for the view of pauses.
func (s *server) pauses(r *http.Request) (any, error) { return s.outbox.Pauses(r.Context()) }

// pauseHandler returns the handler of the forms for the action "pause" or "resume". apply is the method of admin.Outbox for this action. A
// form for the whole outbox has no field event_type.
func (s *server) pauseHandler(action string, apply func(context.Context, *string, admin.ChangeOptions) (admin.PauseResult, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		form := r.PostForm
		options := admin.ChangeOptions{Reason: strings.TrimSpace(form.Get("reason")), OSUser: strings.TrimSpace(form.Get("by"))}
		var eventType *string
		if form.Has("event_type") {
			eventType = new(form.Get("event_type"))
		}
		var result admin.PauseResult
		var err error
		switch {
		case eventType != nil && *eventType == "":
			err = &pageError{http.StatusBadRequest, "Nothing was changed: name the event type."}
		case options.Reason == "":
			err = &pageError{http.StatusBadRequest, "Nothing was changed: give a reason, which is saved in the audit."}
		default:
			result, err = apply(r.Context(), eventType, options)
		}
		if result.Changed {
			s.opts.Logger.Info("pause changed through the operations page", "action", action, "scope", admin.DescribeScope(eventType),
				"by", options.OSUser, "reason", options.Reason)
		}
		if err != nil {
			s.renderError(w, r, err)
			return
		}
		redirect(w, r, outboxURL(s.name)+"pauses")
	}
}
