package scanner

import "testing"

func TestOversizeEventIsNotRead(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	options := defaults()
	options.MaxEventBytes = 100_000
	table.exec(`insert into outbox.events (aggregate_type, aggregate_id, event_type, payload, headers) values
		('t', 1, 'fits', to_json(repeat('x', 99998)), null),
		('t', 1, 'payload', to_json(repeat('x', 99999)), null),
		('t', 1, 'headers', '{}', jsonb_build_object('h', repeat('x', 100000)))`)
	table.exec(`insert into outbox.events (aggregate_type, aggregate_id, event_type, payload_bytes, properties) values
		('t', 1, 'fits', repeat('x', 100000)::bytea, null),
		('t', 1, 'payload_bytes', repeat('x', 100001)::bytea, null),
		('t', 1, 'properties', '', jsonb_build_object('type', repeat('x', 100000)))`)
	claim, _ := table.claimNew(table.scanner(options), plenty)
	if len(claim.Events) != 6 {
		t.Fatalf("claimed %d events", len(claim.Events))
	}
	for _, e := range claim.Events {
		read := e.Size()
		if fits := e.Type == "fits"; fits != (read > 0) || fits != (e.Oversize == 0) {
			t.Errorf("%s: %d bytes were read, and Oversize is %d", e.Type, read, e.Oversize)
		}
	}
}

func TestBytesAndPropertiesCountTowardsTheLimitOfAClaim(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	s := table.scanner(defaults())
	table.exec(`insert into outbox.events (aggregate_type, aggregate_id, event_type, payload_bytes, properties, mandatory)
		select 't', 1, 'a', repeat('x', 200)::bytea, jsonb_build_object('type', repeat('x', 188)), false from generate_series(1, 3)`)
	if n := len(table.claimNotified(s).Events); n != 0 {
		t.Fatalf("claimed %d events after a notification, want none", n)
	}
	claim, _ := table.claimNew(s, Limit{Events: 100, Bytes: 1000})
	rest := table.claimNotified(s)
	if len(claim.Events) != 2 || len(rest.Events) != 1 {
		t.Fatalf("claimed %d and %d events, want 2 and 1", len(claim.Events), len(rest.Events))
	}
	for _, e := range append(claim.Events, rest.Events...) {
		if e.Size() != 400 || e.NeedsQueue(true) {
			t.Errorf("got %+v", e)
		}
	}
}
