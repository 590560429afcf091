package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
)

// maxEvidence is the maximum number of lost or invented events for which evidence is collected, because each needs a search through all
// logs.
const maxEvidence = 5

// describe returns a line with what the writers and consumers have recorded about an event.
func (e *entry) describe() string {
	at := func(t time.Time) string {
		if t.IsZero() {
			return "never"
		}
		return t.Format("15:04:05.000")
	}
	return fmt.Sprintf("%s, COMMIT sent %s, due %s, delivered %d times (first %s, last %s), highest attempt %d",
		e.outbox.name, at(e.sent), at(e.due), e.deliveries, at(e.first), at(e.last), e.attempt)
}

// logEvidence writes to the timeline what is known about an event: the faults at that time, its row in the table, and the lines about it in
// the relays' logs.
func (w *harness) logEvidence(ctx context.Context, conn *pgx.Conn, number int, e entry) {
	w.logf("EVIDENCE for number %d: %s", number, e.describe())
	for _, ep := range w.episodes {
		if !ep.to.Add(3*lease).Before(e.sent) && (e.last.IsZero() || ep.from.Before(e.last)) {
			w.logf("  fault from %s to %s: %s", ep.from.Format("15:04:05.000"), ep.to.Format("15:04:05.000"), ep.name())
		}
	}
	var row, id, claim string
	err := conn.QueryRow(ctx, `select (to_jsonb(e) - 'payload')::text, id::text, coalesce(claim_id, id)::text from events e
		where aggregate_id = $1::bigint::text`, number).Scan(&row, &id, &claim)
	if err != nil {
		w.logf("  in the outbox: %v", err)
		return
	}
	w.logf("  in the outbox: %s", row)
	for name, line := range w.logLines() {
		if strings.Contains(line, id) || strings.Contains(line, claim) {
			w.logf("  %s: %s", name, line)
		}
	}
}
