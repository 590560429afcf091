package admin

import (
	"cmp"
	"slices"

	"github.com/outbox-relay/outbox-relay/event"
)

// Delay says how long it took to publish an event after it became due, and if it was late, why.
type Delay struct {
	Seconds     float64 `json:"seconds"`              // the sum of BeforeClaim and AfterClaim
	BeforeClaim float64 `json:"before_claim_seconds"` // until a relay claimed the event
	AfterClaim  float64 `json:"after_claim_seconds"`  // from the claim until the event was PUBLISHED
	Wake        string  `json:"wake"`                 // how a relay found the event, such as "notify"
	FoundBy     string  `json:"found_by"`             // the same in words, such as "a notification, which woke a relay"
	Cause       string  `json:"why"`                  // why the event was late; empty if it was on time
}

// measureDelay returns the delay of the event. It returns nil if the event is not PUBLISHED, or if somebody has set this status by hand.
func (d *Detail) measureDelay() *Delay {
	if d.PublishedAt == nil || d.ClaimedAt == nil || d.Wake == nil {
		return nil
	}
	dueAt := d.CreatedAt
	if d.DueAt != nil {
		dueAt = *d.DueAt
	}
	before, after := max(d.ClaimedAt.Sub(dueAt), 0), max(d.PublishedAt.Sub(*d.ClaimedAt), 0)
	delay := &Delay{
		Seconds: (before + after).Seconds(), BeforeClaim: before.Seconds(), AfterClaim: after.Seconds(),
		Wake: *d.Wake, FoundBy: cmp.Or(wakeTexts[*d.Wake], *d.Wake),
	}
	if before >= event.LateThreshold {
		delay.Cause = d.explainLateClaim()
	}
	if after >= event.LateThreshold {
		if delay.Cause != "" {
			delay.Cause += ". Then "
		}
		delay.Cause += "RabbitMQ took long to confirm it, or PostgreSQL to mark it"
	}
	return delay
}

// wakeTexts describes how a relay found an event, for each value of Delay.Wake.
var wakeTexts = map[string]string{
	"notify":    "a notification, which woke a relay",
	"scan":      "the scan, which comes every --scan-interval",
	"due":       "a relay that looked when it was due",
	"start":     "a relay that had just started or taken over the outbox",
	"reconnect": "a relay that had just reconnected to PostgreSQL or RabbitMQ",
	"poll":      "a relay that polled, because its listener was not connected",
	"backlog":   "a relay that had more events than it could send at once",
	"bulk":      "a relay that had capacity left beside live events",
}

// explainLateClaim returns the probable reason why a relay claimed the event late.
func (d *Detail) explainLateClaim() string {
	if d.failedBefore() {
		return "earlier attempts failed or were handed back: see the timeline"
	}
	if d.Takeovers > 0 {
		return "a relay had claimed it before, and then died or lost the outbox"
	}
	if d.HeldAt != nil {
		return "it waited for an earlier event with the same ordering key"
	}
	switch *d.Wake {
	case "notify", "poll":
		return "its transaction was probably open for so long: a relay looks as soon as it has committed"
	case "scan":
		return "no notification came: it was switched off or lost, or no relay listened. The relay's log of that time says which"
	case "start":
		return "no relay was running, or the one that owned the outbox had died or hung"
	case "reconnect":
		return "PostgreSQL or RabbitMQ was away: see the relay's log of that time"
	case "due":
		return "no relay had time for it when it was due"
	case "backlog":
		return "many events came before it, or RabbitMQ confirmed them slowly. If they were a backfill, insert such events with " +
			"bulk = true, so that they give way"
	case "bulk":
		switch {
		case d.Bulk:
			return "it is bulk, so it gave way to live events; it may also have been paused"
		case d.Redeliveries > 0:
			return "it was redelivered with many others, so it gave way to live events, or it was paused"
		}
		return "its type or the whole outbox was paused: the audit says by whom, and why"
	}
	return ""
}

// failedBefore reports whether an earlier attempt did not publish the event. Attempts before the last redelivery or correction do
// not count.
func (d *Detail) failedBefore() bool {
	return len(d.Timeline) > 0 && !slices.Contains([]string{"redelivered", "corrected"}, d.Timeline[len(d.Timeline)-1].Outcome)
}
