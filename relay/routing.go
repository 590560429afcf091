package relay

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/admin"
	"github.com/outbox-relay/outbox-relay/internal/doctor"
	"github.com/outbox-relay/outbox-relay/internal/periodic"
	"github.com/outbox-relay/outbox-relay/internal/throttle"
)

// The time between two comparisons of the relays' routing doubles from the minimum to the maximum. It begins short, because a difference
// usually comes with the start of a relay.
const minRoutingInterval, maxRoutingInterval = 1500 * time.Millisecond, time.Minute

// saveReport saves the dispatcher's report together with the routing, so that others can compare it.
func (o *outbox) saveReport(ctx context.Context, report event.Report) error {
	report.Routing = o.publisher.Routing()
	return o.scanner.SaveReport(ctx, report)
}

// routingJob returns the job that warns while relays of this outbox send events to different places.
func (o *outbox) routingJob() periodic.Job {
	log, wait := o.config.Logger, minRoutingInterval
	var difference throttle.Throttle
	return periodic.Job{Delay: wait, Gate: &o.dispatcher.IdleGates().Shared, Run: func(ctx context.Context) time.Duration {
		wait = min(2*wait, maxRoutingInterval)
		ctx, cancel := context.WithTimeout(ctx, setupCheckTimeout)
		defer cancel()
		var relays []admin.ConnectedRelay
		err := o.scanner.Use(ctx, func(conn *pgx.Conn) (err error) {
			relays, err = admin.ConnectedRelays(ctx, conn, o.schema)
			return err
		})
		if err != nil {
			log.Debug("routing of the relays not compared", "error", err)
			return wait
		}
		if f := doctor.CheckRouting(relays); f.Level == doctor.OK {
			if _, existed := difference.Reset(); existed {
				log.Info("relays of this outbox send events to the same place again")
			}
		} else if difference.Allow() {
			log.Warn("relays of this outbox send events to different places", "error", f.Text, "remedy", f.Remedy)
		}
		return wait
	}}
}
