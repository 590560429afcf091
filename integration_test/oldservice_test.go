package integration_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
)

// startServices lets the services write until stop is called.
func (m *migration) startServices() (stop func()) {
	var stops []func()
	for i := range m.services {
		s := &m.services[i]
		conn, err := pgx.Connect(m.t.Context(), m.serviceURL)
		if err != nil {
			m.t.Fatal(err)
		}
		m.t.Cleanup(func() { _ = conn.Close(context.Background()) })
		rolledBack := errors.New("rolled back")
		stops = append(stops, repeat(m.t, func(ctx context.Context) error {
			time.Sleep(30 * time.Millisecond) // leaves CPU time to the others
			events := 1 + s.written%3
			direct := s.direct.Load()
			for _, result := range []error{rolledBack, nil} {
				err := pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
					return errors.Join(m.insert(ctx, tx, s, events, direct), result)
				})
				if err != nil && err.Error() != rolledBack.Error() {
					return err
				}
			}
			if m.publishFromMemory != nil && !direct {
				if err := m.sendFromMemory(ctx, s, events); err != nil {
					return err
				}
			}
			s.written += events
			s.changed.Store(direct)
			return nil
		}))
	}
	return func() {
		for _, stop := range stops {
			stop()
		}
	}
}

// sendFromMemory publishes the events that a service has just committed, without reading them, and marks their rows.
func (m *migration) sendFromMemory(ctx context.Context, s *service, events int) error {
	for i := range events {
		body := fmt.Appendf(nil, `{"order_id": %q, "number": %d}`, s.order, s.written+i+1)
		if err := m.publishFromMemory(oldMessage{routingKey: "order.placed", body: body}); err != nil {
			return err
		}
	}
	_, err := m.outbox.pool.Exec(ctx, "update messages set sent = true where payload->>'order_id' = $1", s.order)
	return err
}

// insert adds the next events of a service.
func (m *migration) insert(ctx context.Context, tx pgx.Tx, s *service, events int, direct bool) error {
	statement, remove := m.old.insert, m.old.remove
	if direct {
		statement, remove = m.old.direct, ""
	}
	for i := range events {
		if _, err := tx.Exec(ctx, statement, s.order, s.written+i+1); err != nil {
			return fmt.Errorf("inserting an event: %w", err)
		}
	}
	if remove == "" || events == 1 {
		return nil
	}
	_, err := tx.Exec(ctx, remove, s.order)
	return err
}
