package doctor

import (
	"slices"

	"github.com/outbox-relay/outbox-relay/internal/setup"
	"github.com/outbox-relay/outbox-relay/internal/stats"
)

// putNotificationFaultFirst changes the advice on the scan interval if one of the problems makes events wait for the scan, because a
// shorter interval would only hide that problem. tuning may be nil.
func putNotificationFaultFirst(tuning *stats.Tuning, problems []setup.Finding) {
	checks := []string{setup.TriggerCheck, setup.NotificationQueueCheck, setup.NumberingCheck}
	i := slices.IndexFunc(problems, func(f setup.Finding) bool { return slices.Contains(checks, f.Check) })
	if tuning != nil && i >= 0 {
		tuning.PutFaultFirst(`see the problem "` + problems[i].Check + `" above`)
	}
}
