package relay_test

import (
	"context"
	"sync"
	"testing"

	"github.com/outbox-relay/outbox-relay/internal/stack"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	"github.com/outbox-relay/outbox-relay/relay"
)

// Commits take 20 ms, so the rate stays low for as long as the writers notify.
//
//test:slow needs its own PostgreSQL, because commit_delay works only with fsync
func TestWritersWithSlowCommitsNeedNotNotify(t *testing.T) {
	t.Parallel()
	server, err := stack.Start(t.Context(), stack.Options{NoRabbitMQ: true})
	check(err)
	t.Cleanup(func() { check(server.Close()) })
	s := connectShop(server.DatabaseURL+"&pool_max_conns=10&commit_siblings=0&commit_delay=20000", stacktest.SharedAMQP(t))
	t.Cleanup(s.close)
	start(t, must(relay.New(s.config(t))))
	sleeps := func() bool { s.enqueue("outbox"); return s.countSilent(1) == 0 }
	stacktest.Eventually(t, "the relay sleeps", sleeps)

	var writers sync.WaitGroup
	defer writers.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	for range 8 {
		writers.Go(func() {
			for ctx.Err() == nil {
				s.exec(`insert into outbox.events (aggregate_type, aggregate_id, event_type, payload, mandatory)
					select 'order', '1', 'order.viewed', '{}', false from generate_series(1, 3)`)
			}
		})
	}
	stacktest.Eventually(t, "writers no longer notify", func() bool { return s.countSilent(1000) == 1000 })
	stop()
	writers.Wait()
	stacktest.Eventually(t, "the relay sleeps again", sleeps)
}

// countSilent returns how many of the last n events were inserted without a notification.
func (s *shop) countSilent(n int) (silent int) {
	const query = "select count(*) from (select rang from outbox.events order by sequence desc limit $1) e where not rang"
	check(s.pool.QueryRow(context.Background(), query, n).Scan(&silent))
	return silent
}
