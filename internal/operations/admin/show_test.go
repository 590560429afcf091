package admin

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/google/uuid"
)

func TestShow(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	id := b.event("PENDING", "payload", `'{"b":1, "b":2}'`, "headers", `'{"tenant": 7}'`, "exchange", "''", "routing_key", "'q'")
	d, err := b.Show(t.Context(), id, MaxServedPayload)
	if err != nil {
		t.Fatal(err)
	}
	if d.ID != id || string(d.Payload.JSON) != `{"b":1, "b":2}` || string(d.Headers) != `{"tenant": 7}` || *d.Exchange != "" ||
		*d.RoutingKey != "q" || d.Payload.Size != 14 || d.Timeline == nil {
		t.Errorf("%+v", d)
	}
	if _, err := json.Marshal(d); err != nil {
		t.Error(err)
	}
	missing := uuid.New()
	_, err = b.Show(t.Context(), missing, MaxServedPayload)
	if notFound, ok := errors.AsType[*NotFoundError](err); !ok || notFound.ID != missing {
		t.Error(err)
	}
}

func TestLargePayloadIsNotRead(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	d, err := b.Show(t.Context(), b.event("PENDING", "payload", "to_json(repeat('x', 100))"), 101)
	if err != nil {
		t.Fatal(err)
	}
	if p := d.Payload; p.Type != "json" || p.Size != 102 || p.JSON != nil {
		t.Errorf("%+v", p)
	}
}

func TestPayloadsOfOtherTypes(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	id := b.event("PENDING", "payload", `'"x"'`)
	for _, test := range []struct{ values, want string }{
		{`'"x"', ''`, `{"type":"json","size":3,"json":"x"}`},
		{`null, 'x'`, `{"type":"bytea","size":1,"base64":"eA=="}`},
		{`'null', 'x'`, `{"type":"bytea","size":1,"base64":"eA=="}`},
		{`null, 'large'`, `{"type":"bytea","size":5}`},
		{`null, null`, `{"type":"json","size":0}`},
	} {
		b.exec("update events set (payload, payload_bytes) = (" + test.values + ")")
		d, err := b.Show(t.Context(), id, 4)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := json.Marshal(d.Payload); err != nil || string(got) != test.want {
			t.Errorf("%s: %s, %v; want %s", test.values, got, err, test.want)
		}
	}
}

// whatNext returns the next step of an event and its remedies, without the flag for the bench's schema.
func whatNext(d *Detail) string {
	return strings.ReplaceAll(fmt.Sprintf("%s %s", d.WhatNext, d.Remedies), " --schema NAME", "")
}

func TestWhatNext(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	for _, test := range []struct {
		id   uuid.UUID
		want string
	}{
		{b.event("PENDING"), "will be sent as soon as"},
		{b.event("PENDING", "available_at", "now() + interval '90 minutes'"), "will be sent in 1h"},
		{b.event("PENDING", "available_at", "'infinity'"), "will not be sent by itself [to send it: outbox-relay redeliver "},
		{b.rejected(), "accepts events of its type again; the relay tries one of them each second [to try this one at once: outbox-relay redeliver "},
		{b.event("PENDING", "waits_for", "'resume'", "waits_on", "'order.placed'"), "its pause has ended"},
		{b.event("PUBLISHING"), "the next owner sends it"},
		{b.event("PUBLISHING", "waits_for", "'key'", "waits_on", "'k'"), "the next owner sends it"},
		{b.event("PUBLISHED"), "the relay does nothing more"},
		{b.event("FAILED", "available_at", "now() + interval '90 minutes'"), "will be tried again by itself in 1h"},
		{b.event("FAILED", "available_at", "now() + interval '1 microsecond'"), "tried again as soon as"},
		{b.event("DEAD"), "will not be tried again [fix the cause, then: outbox-relay redeliver "},
		{b.event("DEAD", "timeline", `'[{"n": 1, "outcome": "impossible"}]'`), "another attempt would not help"},
		{b.event("DISCARDED"), "will not be sent"},
	} {
		d, err := b.Show(t.Context(), test.id, MaxServedPayload)
		if err != nil {
			t.Fatal(err)
		}
		if got := whatNext(d); !strings.Contains(got, test.want) || !strings.HasPrefix(got, string(d.Status)) || d.Remedies == nil {
			t.Errorf("%s; want %s", got, test.want)
		}
	}
}
