package command

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/config"
	"github.com/outbox-relay/outbox-relay/sql"
)

// EnqueueCommand adds one event to the outbox.
type EnqueueCommand struct {
	AggregateType string            `name:"aggregate-type" required:"" placeholder:"TYPE" help:"Type of the aggregate that the event is about, such as order."`
	AggregateID   string            `name:"aggregate-id" required:"" placeholder:"ID" help:"Id of the aggregate, such as the order's number."`
	EventType     string            `name:"event-type" required:"" placeholder:"TYPE" help:"Type of the event, such as order.created."`
	Payload       *string           `name:"payload" placeholder:"JSON" help:"Body of the message; if not given, read from standard input."`
	PayloadBytes  bool              `name:"payload-bytes" help:"Accept a body that is not JSON, and send it byte for byte."`
	Property      map[string]string `name:"property" mapsep:"none" placeholder:"NAME=VALUE" help:"A property of the message: priority, expiration (in milliseconds), reply_to, correlation_id, content_encoding, type, app_id or timestamp; may be repeated."`
	Mandatory     *bool             `name:"mandatory" help:"Whether the event needs a queue. With --mandatory=false it is published even if none is bound. If not given, the relay's --unroutable decides."`
	Header        map[string]string `name:"header" mapsep:"none" placeholder:"KEY=VALUE" help:"A header of the message; may be repeated."`
	OrderingKey   *string           `name:"ordering-key" placeholder:"KEY" help:"Publish the event after all earlier ones with the same key; if not given, it waits for none."`
	RoutingKey    *string           `name:"routing-key" placeholder:"KEY" help:"Routing key of the message; if not given, the relay makes it from its --routing-key."`
	Exchange      *string           `name:"exchange" placeholder:"NAME" help:"Exchange for the message; if not given, the relay's --exchange. If empty, AMQP's default exchange, where the routing key is the name of a queue."`
	Delay         time.Duration     `name:"delay" placeholder:"DURATION" help:"Publish the event only after this time, such as 10m."`
	Bulk          bool              `name:"bulk" help:"Let the event give way to others, as the events of a backfill should."`
	ID            string            `name:"id" placeholder:"UUID" help:"Id of the event; if not given, a new UUID."`
	ContentType   *string           `name:"content-type" placeholder:"TYPE" help:"Content type of the message; if not given, application/json, or application/octet-stream with --payload-bytes."`
	Output
	OutboxFlags
}

// AfterApply checks the values without using the database. Kong calls it after parsing.
func (c *EnqueueCommand) AfterApply(l *config.Loader) error {
	if c.Delay < 0 {
		l.AddProblem("delay", c.Delay, "must not be negative")
	}
	if c.EventType == "" {
		l.AddProblem("event-type", "", "must not be empty")
	}
	for _, f := range []struct {
		flag  string
		value *string
	}{
		{"aggregate-type", &c.AggregateType},
		{"aggregate-id", &c.AggregateID},
		{"event-type", &c.EventType},
		{"routing-key", c.RoutingKey},
		{"exchange", c.Exchange},
		{"content-type", c.ContentType},
	} {
		if f.value != nil && len(*f.value) > 255 {
			l.AddProblem(f.flag, *f.value, fmt.Sprintf("must have at most 255 bytes, because AMQP carries no more, and has %d", len(*f.value)))
		}
	}
	if c.OrderingKey != nil && utf8.RuneCountInString(*c.OrderingKey) > 511 {
		l.AddProblem("ordering-key", *c.OrderingKey, "must have at most 511 characters")
	}
	if _, err := uuid.Parse(c.ID); c.ID != "" && err != nil {
		l.AddProblem("id", c.ID, "must be a UUID")
	}
	for _, name := range slices.Sorted(maps.Keys(c.Property)) {
		if err := new(event.Properties).Set(name, c.Property[name]); err != nil {
			l.AddProblem("property", name+"="+c.Property[name], err.Error())
		}
	}
	if c.Payload != nil && !c.PayloadBytes && !json.Valid([]byte(*c.Payload)) {
		l.AddProblem("payload", *c.Payload, "is not JSON; for other formats add --payload-bytes")
	}
	return nil
}

// Run inserts the event, and prints its id.
func (c *EnqueueCommand) Run(ctx context.Context, env *Env) error {
	if c.Payload == nil {
		text, err := readWithContext(ctx, func() ([]byte, error) { return io.ReadAll(env.Stdin) })
		if err != nil {
			return fmt.Errorf("reading the payload from standard input: %w", err)
		}
		if !c.PayloadBytes && !json.Valid(text) {
			return errors.New("the payload on standard input is not JSON; for other formats add --payload-bytes")
		}
		payload := string(text)
		if !c.PayloadBytes {
			payload = strings.TrimSpace(payload) // because echo adds a newline
		}
		c.Payload = &payload
	}
	id, err := withOne(ctx, env, &c.OutboxFlags, c.enqueue)
	if err != nil {
		return err
	}
	if c.isJSON() {
		return json.NewEncoder(env.Stdout).Encode(map[string]string{"id": id})
	}
	_, err = fmt.Fprintln(env.Stdout, id)
	return err
}

// enqueue inserts the event, and returns its id.
func (c *EnqueueCommand) enqueue(ctx context.Context, conn *pgx.Conn, o *outbox) (id string, err error) {
	if _, err := o.open(ctx, conn); err != nil {
		return "", err
	}
	var payload, payloadBytes any // nil becomes NULL in SQL
	if c.PayloadBytes {
		payloadBytes = []byte(*c.Payload)
	} else {
		payload = *c.Payload
	}
	statements := sql.ForOperators(o.schema)
	id, err = sql.QueryOne(ctx, conn, statements.Enqueue, pgx.StrictNamedArgs{
		"aggregate_type": c.AggregateType, "aggregate_id": c.AggregateID, "event_type": c.EventType,
		"payload": payload, "payload_bytes": payloadBytes, "headers": encodeObject(c.Header), "properties": encodeObject(c.Property),
		"mandatory": c.Mandatory, "routing_key": c.RoutingKey, "exchange": c.Exchange, "id": c.ID,
		"content_type": c.ContentType, "ordering_key": c.OrderingKey, "delay": c.Delay.Seconds(), "bulk": c.Bulk,
	}, pgx.RowTo[string])
	if err != nil {
		return "", c.explainError(err)
	}
	return id, nil
}

// encodeObject returns members as a JSON object, or nil if there are none.
func encodeObject(members map[string]string) *string {
	if len(members) == 0 {
		return nil
	}
	text, _ := json.Marshal(members) // can't fail for strings
	return new(string(text))
}

// readWithContext calls read in a goroutine and returns its result, or an error if ctx is done first, for example after Ctrl-C. The
// goroutine may then remain, because a read from a terminal can't be interrupted. It ends with the process, which is soon, because the
// command fails.
func readWithContext[T any](ctx context.Context, read func() (T, error)) (zero T, _ error) {
	type result struct {
		value T
		err   error
	}
	results := make(chan result, 1)
	go func() {
		value, err := read()
		results <- result{value, err}
	}()
	select {
	case r := <-results:
		return r.value, r.err
	case <-ctx.Done():
		return zero, context.Cause(ctx)
	}
}

// explainError replaces common PostgreSQL errors with sentences that say what is wrong or what to do. The error codes are listed in
// appendix A of PostgreSQL's documentation.
func (c *EnqueueCommand) explainError(err error) error {
	var pgErr *pgconn.PgError
	if !errors.As(err, &pgErr) {
		return fmt.Errorf("enqueueing the event: %w", err)
	}
	switch pgErr.Code {
	case "23505": // unique_violation
		return fmt.Errorf("an event with the id %s is already in the outbox", c.ID)
	case "3F000", "42P01", "42883": // invalid_schema_name, undefined_table, undefined_function
		return &sql.SchemaError{Schema: c.ChosenSchema}
	case "22P02", "22P05", "22021": // invalid_text_representation, untranslatable_character, character_not_in_repertoire
		return fmt.Errorf("PostgreSQL refuses the text of the event: %s %s", pgErr.Message, pgErr.Detail)
	}
	return fmt.Errorf("enqueueing the event: %w", err)
}
