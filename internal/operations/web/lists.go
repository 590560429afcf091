package web

import (
	"net/http"
	"strconv"

	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
	"github.com/outbox-relay/outbox-relay/internal/operations/api"
)

const (
	// maxHeldKeys is the maximum number of ordering keys in the view of held keys.
	maxHeldKeys = 200
	// maxCauses is the maximum number of causes in the view of failures.
	maxCauses = 50
	// auditEntriesPerPage is the number of entries on a page of the audit.
	auditEntriesPerPage = 50
)

// held returns the ordering keys whose events wait for a FAILED or a DEAD event.
func (s *server) held(r *http.Request) (any, error) {
	return s.outbox.ListHeld(r.Context(), maxHeldKeys)
}

// failures returns the failed events, grouped by cause.
func (s *server) failures(r *http.Request) (any, error) {
	return s.outbox.Failures(r.Context(), maxCauses)
}

// auditData is the data of the audit template.
type auditData struct {
	Entries []admin.AuditEntry
	Next    int64 // value of the query parameter "before" for the next page; 0 on the last page
}

// audit returns the changes that operators have made, the newest first.
func (s *server) audit(r *http.Request) (any, error) {
	before := int64(0)
	if text := r.URL.Query().Get("before"); text != "" {
		var err error
		if before, err = strconv.ParseInt(text, 10, 64); err != nil || before < 1 {
			return nil, api.NewError(http.StatusBadRequest, "The parameter before must be the number of an entry.")
		}
	}
	entries, err := s.outbox.Audit(r.Context(), before, auditEntriesPerPage+1)
	if err != nil {
		return nil, err
	}
	data := &auditData{Entries: entries}
	if len(entries) > auditEntriesPerPage {
		data.Entries = entries[:auditEntriesPerPage]
		data.Next = data.Entries[auditEntriesPerPage-1].ID
	}
	return data, nil
}
