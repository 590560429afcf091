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
	claim, _ := table.claimNew(table.scanner(options), plenty)
	if len(claim.Events) != 3 {
		t.Fatalf("claimed %d events", len(claim.Events))
	}
	for _, e := range claim.Events {
		read := len(e.Payload) + len(e.Headers)
		if fits := e.Type == "fits"; fits != (read > 0) || fits != (e.Oversize == 0) {
			t.Errorf("%s: %d bytes were read, and Oversize is %d", e.Type, read, e.Oversize)
		}
	}
}
