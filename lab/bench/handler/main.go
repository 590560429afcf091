// Command handler is the benchmark's consumer in Go. handler.ts and handler.py do the same. The type of an event selects
// the work: "sleep" waits 100 ms, "fail" fails after 1 s, "call" calls SERVICE_URL and inserts an effect, and any other
// type does nothing.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/http"
	"os"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox-relay/outbox-relay/inbox"
)

func handle(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
	switch m.Type {
	case "sleep":
		time.Sleep(100 * time.Millisecond)
	case "fail":
		time.Sleep(time.Second)
		return errors.New("this event always fails")
	case "call":
		response, err := http.Get(os.Getenv("SERVICE_URL")) //nolint:gosec // the benchmark sets the URL
		if err != nil {
			return err
		}
		_ = response.Body.Close()
		if response.StatusCode != http.StatusOK {
			return fmt.Errorf("%w: the service answers %d", inbox.ErrUnavailable, response.StatusCode)
		}
		_, err = tx.Exec(ctx, "insert into effects (consumer, event_id) values ($1, $2)", os.Getenv("NAME"), m.EventID)
		return err
	}
	return nil
}

func main() { log.Fatal(run(context.Background())) }

func run(ctx context.Context) error {
	o := inbox.DefaultOptions()
	o.Name, o.Exchange, o.RoutingKeys = os.Getenv("NAME"), os.Getenv("EXCHANGE"), []string{"#"}
	o.AMQPURLs = []string{os.Getenv("AMQP_URL")}
	o.Handle = handle
	if workers, err := strconv.Atoi(os.Getenv("WORKERS")); err == nil {
		o.Workers = workers
	}
	config, err := pgxpool.ParseConfig(os.Getenv("DATABASE_URL"))
	if err != nil {
		return err
	}
	config.MaxConns = int32(o.Workers) + 1
	if o.Database, err = pgxpool.NewWithConfig(ctx, config); err != nil {
		return err
	}
	consumer, err := inbox.New(o)
	if err != nil {
		return err
	}
	return consumer.Run(ctx)
}
