// Command charge charges each order at a payment service, and then writes its invoice. While that service is down, the
// events wait, and stay in order.
package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"log"
	"net/http"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox-relay/outbox-relay/inbox"
)

var (
	paymentsURL = cmp.Or(os.Getenv("PAYMENTS_URL"), "http://localhost:8000/charges")
	client      = http.Client{Timeout: 10 * time.Second} // keep it below the consumer's timeout, or an outage costs attempts
)

func charge(ctx context.Context, m *inbox.Message) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, paymentsURL, bytes.NewReader(m.Body))
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", "application/json")
	request.Header.Set("Idempotency-Key", m.EventID.String()) // a rollback does not undo the call
	response, err := client.Do(request)
	if err != nil {
		return cmp.Or(ctx.Err(), fmt.Errorf("%w: the payment service does not answer: %w", inbox.ErrUnavailable, err))
	}
	_ = response.Body.Close()
	switch {
	case slices.Contains([]int{429, 502, 503, 504}, response.StatusCode):
		return fmt.Errorf("%w: the payment service answers %d", inbox.ErrUnavailable, response.StatusCode)
	case response.StatusCode >= 300:
		return fmt.Errorf("the payment service answers %d", response.StatusCode)
	}
	return nil
}

func handle(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
	var order struct {
		ID    string `json:"id"`
		Total int    `json:"total"`
	}
	if err := json.Unmarshal(m.Body, &order); err != nil {
		return fmt.Errorf("%w: %w", inbox.ErrPoison, err) // a retry can't help
	}
	if err := charge(ctx, m); err != nil {
		return err
	}
	_, err := tx.Exec(ctx, "insert into invoices (order_id, total) values ($1, $2)", order.ID, order.Total)
	return err
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // a second signal ends the process at once

	o := inbox.DefaultOptions()
	o.Name = "billing"
	o.RoutingKeys = []string{"order.placed"}
	if queue := os.Getenv("QUEUE"); queue != "" { // one of several queues behind the consistent-hash exchange billing
		o.Queue, o.Exchange, o.RoutingKeys = queue, "billing", []string{"1"}
	}
	o.AMQPURLs = []string{os.Getenv("AMQP_URL")}
	o.Workers = readNumber("WORKERS", "4")
	o.Prefetch = readNumber("PREFETCH", "2000")
	o.Timeout = time.Duration(readNumber("TIMEOUT_SECONDS", "20")) * time.Second
	o.Handle = handle

	config, err := pgxpool.ParseConfig(os.Getenv("DATABASE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	config.MaxConns = int32(o.Workers) + 1
	config.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeExec // prepared statements can fail behind a pooler
	if o.Database, err = pgxpool.NewWithConfig(ctx, config); err != nil {
		log.Fatal(err)
	}
	consumer, err := inbox.New(o)
	if err != nil {
		log.Fatal(err)
	}
	if err := consumer.Run(ctx); err != nil {
		log.Fatal(err)
	}
}

func readNumber(variable, defaultValue string) int {
	n, err := strconv.Atoi(cmp.Or(os.Getenv(variable), defaultValue))
	if err != nil {
		log.Fatalf("%s: %v", variable, err)
	}
	return n
}
