package crash

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/stack"
	"github.com/outbox-relay/outbox-relay/lab/kit"
)

// runCrashPoints runs all crash points of the scheme, one after another, and returns the figures for each.
func (s *experiment) runCrashPoints(ctx context.Context) (map[point]figures, error) {
	var err error
	if s.scheme == tailed {
		s.markProxy, err = stack.NewProxy(s.databaseURL)
	} else {
		s.markProxy, err = stack.NewProxy(s.servers.AMQPURL)
	}
	if err != nil {
		return nil, err
	}
	defer s.markProxy.Close()
	if err := s.startRelayBehindProxy(ctx); err != nil {
		return nil, err
	}
	left := map[point]figures{}
	for _, p := range points {
		if left[p], err = s.runCrashPoint(ctx, p); err != nil {
			return nil, fmt.Errorf("%s, %s: %w", s.scheme, p, err)
		}
	}
	if s.relay == nil {
		return left, nil
	}
	return left, s.relay.Stop()
}

// startRelayBehindProxy starts the relay process of the scheme. Its connection leads through a proxy, which can prevent it from marking
// events as sent: outbox-relay and the poller mark an event after RabbitMQ's confirm, and the tailer by sending its position in the log to
// PostgreSQL.
func (s *experiment) startRelayBehindProxy(ctx context.Context) error {
	if s.scheme == tailed {
		return s.startRelay(ctx, s.markProxy.URL, s.servers.AMQPURL)
	}
	return s.startRelay(ctx, s.databaseURL, s.markProxy.URL)
}

// runCrashPoint sends the orders of two customers, kills a process at the crash point, and starts it again. The customers then react to the
// missing answer. When no more messages are expected, it counts orders, messages and effects.
func (s *experiment) runCrashPoint(ctx context.Context, p point) (figures, error) {
	numbers := [customers]string{program: string(p) + ", program", person: string(p) + ", person"}
	var answered bool
	var err error
	switch {
	case p == noCrash:
		answered, err = true, s.order(ctx, numbers[:]...)
	case p == beforeMark && s.scheme.hasOutbox():
		answered, err = true, s.killRelay(ctx, numbers[:])
	case p == afterCommit && s.scheme.hasOutbox():
		err = s.killBoth(ctx, numbers[:])
	default:
		err = s.killService(ctx, p, numbers[:])
	}
	if err != nil {
		return figures{}, err
	}
	if !answered {
		if err := s.order(ctx, numbers[program]); err != nil {
			return figures{}, fmt.Errorf("the program's repeat: %w", err)
		}
		if err := s.orderIfMissing(ctx, numbers[person]); err != nil {
			return figures{}, fmt.Errorf("the person's repeat: %w", err)
		}
	}
	if err := s.waitUntilIdle(ctx); err != nil {
		return figures{}, err
	}
	return s.count(ctx, numbers)
}

// order sends orders, and waits until all are answered.
func (s *experiment) order(ctx context.Context, numbers ...string) error {
	return s.send(ctx, noCrash, numbers)
}

// orderIfMissing sends the order unless it is already in the database.
func (s *experiment) orderIfMissing(ctx context.Context, number string) error {
	var there bool
	err := s.db.QueryRow(ctx, "select exists (select from shop.orders where number = $1)", number).Scan(&there)
	if err != nil || there {
		return err
	}
	return s.order(ctx, number)
}

// send sends orders, and waits until all are answered, or until the service has stopped at the crash point for each of them.
func (s *experiment) send(ctx context.Context, crash point, numbers []string) error {
	for _, number := range numbers {
		if err := s.service.call(ctx, "Take", Order{number, crash}, new(time.Time)); err != nil {
			return err
		}
	}
	return nil
}

// killService kills the service when both orders have reached the crash point, and starts it again.
func (s *experiment) killService(ctx context.Context, p point, numbers []string) error {
	if err := s.send(ctx, p, numbers); err != nil {
		return err
	}
	s.report.printKill(s, s.service.PID(), "service", p)
	s.service.Kill()
	return s.startService(ctx)
}

// killBoth kills the service right after the commit, and the relay before it can publish the events.
func (s *experiment) killBoth(ctx context.Context, numbers []string) error {
	if err := s.relay.Freeze(); err != nil {
		return err
	}
	if err := s.send(ctx, afterCommit, numbers); err != nil {
		return err
	}
	s.report.printKill(s, s.service.PID(), "service", afterCommit)
	s.service.Kill()
	s.report.printKill(s, s.relay.PID(), "relay", afterCommit)
	s.relay.Kill()
	if err := s.startService(ctx); err != nil {
		return err
	}
	return s.startRelayBehindProxy(ctx)
}

// killRelay kills the relay when both messages have been delivered, but before it can mark the events.
func (s *experiment) killRelay(ctx context.Context, numbers []string) error {
	if err := s.relay.Freeze(); err != nil { // so that it finds both events at the same time
		return err
	}
	if s.scheme == tailed {
		s.markProxy.StallOneWay(stack.ToServer)
	} else {
		s.markProxy.StallOneWay(stack.ToClient)
	}
	if err := s.order(ctx, numbers...); err != nil {
		return err
	}
	if err := s.relay.Thaw(); err != nil {
		return err
	}
	if err := s.awaitDelivery(ctx, numbers); err != nil {
		return err
	}
	s.report.printKill(s, s.relay.PID(), "relay", beforeMark)
	s.relay.Kill()
	s.markProxy.Cut() // so that the data that it has held back is lost
	if err := s.markProxy.Resume(); err != nil {
		return err
	}
	return s.startRelayBehindProxy(ctx)
}

// waitUntilIdle waits until all events have been published, and all messages have been consumed.
func (s *experiment) waitUntilIdle(ctx context.Context) error {
	sent := "select true"
	switch s.scheme {
	case polled, notified:
		sent = "select not exists (select from outbox.events where status <> 'PUBLISHED')"
	case tailed:
		var end string
		if err := s.db.QueryRow(ctx, "select pg_current_wal_lsn()::text").Scan(&end); err != nil {
			return err
		}
		sent = "select confirmed_flush_lsn >= '" + end + "' from pg_replication_slots where slot_name = '" + slotName + "'"
	}
	var done bool
	var err error
	if !kit.WaitFor(ctx, stepTimeout, func() bool { err = s.db.QueryRow(ctx, sent).Scan(&done); return done }) {
		return errors.Join(fmt.Errorf("events still wait after %s", stepTimeout), err)
	}
	return s.consumer.Drain(ctx, stepTimeout)
}

func (s *experiment) count(ctx context.Context, numbers [customers]string) (figures, error) {
	var f figures
	for i, number := range numbers {
		err := s.db.QueryRow(ctx, `select (select count(*) from shop.orders where number = $1),
			(select count(*) from outbox.events where aggregate_id = $1),
			(select count(*) from shop.effects where number = $1 and not inbox),
			(select count(*) from shop.effects where number = $1 and inbox)`, number).
			Scan(&f.orders[i], &f.records[i], &f.effects[i], &f.once[i])
		if err != nil {
			return f, err
		}
		f.deliveries[i] = len(s.arrivalsOf(number))
	}
	return f, nil
}
