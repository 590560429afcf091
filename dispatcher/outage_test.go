package dispatcher

import (
	"io"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

// The name of the server begins to lead to a standby: first the connections break, and then the new ones can't write.
func TestOutageLogsEachNewCauseOnce(t *testing.T) {
	_, noSocket := pgconn.Connect(t.Context(), "host=/missing")
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		o := outage{log: slog.New(slog.NewTextHandler(&log, nil))}
		readOnly := &pgconn.PgError{Code: "25006", Message: "read-only transaction"}
		for range 3 {
			o.wait(t.Context(), io.ErrUnexpectedEOF)
			o.wait(t.Context(), noSocket)
			o.wait(t.Context(), readOnly)
		}
		for _, cause := range []string{"unexpected EOF", "/missing", "read-only transaction"} {
			if n := len(linesWith(log.String(), cause)); n != 1 {
				t.Errorf("%d lines have %q:\n%s", n, cause, &log)
			}
		}
	})
}

// No claim runs while RabbitMQ is not available, so another statement has to end the outage.
func TestOutageOfTheDatabaseEndsWhileRabbitMQIsAway(t *testing.T) {
	t.Run("after a mark", func(t *testing.T) {
		simulate(t, func(s *simulation) {
			r := s.start("relay")
			r.broker.delayType(s.t.Context(), "blocked")
			s.trickle("blocked", time.Second, time.Second)
			r.setFault(failing("mark"))
			s.trickle("test", time.Second, time.Second)
			wantOutageToEndWithoutBroker(s.t, r, time.Second)
		})
	})
	t.Run("after a claim", func(t *testing.T) {
		simulate(t, func(s *simulation) {
			r := s.start("relay")
			r.setFault(failing("claim"))
			s.trickle("test", time.Second, time.Second)
			wantOutageToEndWithoutBroker(s.t, r, 70*time.Second)
		})
	})
}

func wantOutageToEndWithoutBroker(t *testing.T, r *simulatedRelay, within time.Duration) {
	t.Helper()
	if r.DatabaseError() == nil {
		t.Fatal("there is no outage")
	}
	r.broker.disconnect()
	r.setFault(nil)
	time.Sleep(within)
	if err := r.DatabaseError(); err != nil {
		t.Errorf("the outage goes on: %v", err)
	}
}
