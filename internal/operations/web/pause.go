package web

import (
	"net/http"

	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
)

// pauses returns the data for the view of pauses.
func (s *server) pauses(r *http.Request) (any, error) { return s.outbox.Pauses(r.Context()) }

// pauseHandler returns the handler of the forms for the action "pause" or "resume". A form for the whole outbox has no field event_type.
func (s *server) pauseHandler(action string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		change := &admin.PauseChange{Request: readRequest(r.PostForm, action)}
		if r.PostForm.Has("event_type") {
			change.EventType = new(r.PostForm.Get("event_type"))
		}
		result, err := s.outbox.ChangePause(r.Context(), change)
		if result.Changed {
			s.opts.Logger.Info("pause changed through the operations page", "action", action, "scope", admin.DescribeScope(change.EventType),
				"by", change.By, "reason", change.Reason)
		}
		if err != nil {
			s.renderError(w, r, err)
			return
		}
		if result.Warning != "" {
			s.render(w, r, http.StatusOK, "warning", change.Describe(result))
			return
		}
		redirect(w, r, outboxURL(s.name)+"pauses")
	}
}
