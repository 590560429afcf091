package doctor

import (
	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
	"github.com/outbox-relay/outbox-relay/internal/setup"
)

// InboxOnlyCheck is the name of the finding that says that a schema needs neither a relay nor RabbitMQ.
const InboxOnlyCheck = "only an inbox"

// judgeConsumers returns a finding for each consumer and state. They are only warnings, because the outbox works, most
// failures end with a retry, and somebody may have decided to leave an event given up.
func judgeConsumers(s *admin.Status) (f findings) {
	const check = "inbox"
	if s.IsInboxLocked {
		f.warn(check, s.ConsumersNote, advise("consumers wait for this lock, too; if it stays, end that session"))
	}
	for _, c := range s.Consumers {
		if !c.IsProblem() {
			f.ok(check, "%s", c.Describe())
			continue
		}
		f = append(f, setup.Finding{
			Check: check, Level: setup.Warning, Text: c.Describe(), Cause: c.LastError,
			Remedy: suggestForConsumer(c),
		})
	}
	if len(f) == 0 && s.Consumers != nil {
		f.ok(check, "no consumer with its inbox in this schema is retrying events, or has given any up")
	}
	return f
}

// suggestForConsumer returns the remedy for the failures of a consumer.
func suggestForConsumer(c admin.ConsumerFailures) setup.Remedy {
	switch show := "outbox-relay show " + c.LastEventID; {
	case c.LastEventID == "":
		return setup.Remedy{Text: "to see the error, run this as a member of outbox_operator", Command: "outbox-relay status"}
	case c.State == admin.StateFailing:
		return setup.Remedy{Text: "it retries them, and then gives them up; to see the last one", Command: show}
	case c.State == admin.StateWaiting:
		const text = "later events of their keys wait, too; all go on when the service is back; to see the last event"
		return setup.Remedy{Text: text, Command: show}
	}
	return admin.SuggestPipe(c.Consumer, c.IsInOutbox)
}
