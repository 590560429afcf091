package scanner

import (
	"net/url"
	"testing"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// tableWithEncoding returns an outbox in a database whose encoding is not UTF-8.
func tableWithEncoding(t *testing.T, encoding string) *table {
	t.Helper()
	own, err := url.Parse(stacktest.NewDatabase(t))
	if err != nil {
		t.Fatal(err)
	}
	name := own.Path[1:]
	own.Path = "/postgres"
	admin := (&table{tb: t, url: own.String()}).connect()
	for _, statement := range []string{"drop database " + name, "create database " + name + " template template0 encoding '" + encoding + "' locale 'C'"} {
		if _, err := admin.Exec(t.Context(), statement); err != nil {
			t.Fatal(err)
		}
	}
	own.Path = "/" + name
	return tableIn(t, own.String())
}

// A database with the encoding SQL_ASCII may contain text that is not valid in any encoding. Payloads arrive byte for byte.
func TestTextWithoutEncodingArrivesAsItIs(t *testing.T) {
	t.Parallel()
	table := tableWithEncoding(t, "SQL_ASCII")
	s := table.scanner(defaults())
	table.exec(`insert into outbox.events (aggregate_type, aggregate_id, event_type, payload) values ('t', '1', 'a', convert_from('\x2252656ee922','SQL_ASCII')::json)`)
	if claim, _ := table.claimNew(s, plenty); len(claim.Events) != 1 || string(claim.Events[0].Payload) != "\"Ren\xe9\"" {
		t.Errorf("claimed %+v", claim.Events)
	}
}

// An error message may have characters that the database's encoding lacks. The event is marked nevertheless.
func TestErrorsAreKeptInAnyEncoding(t *testing.T) {
	t.Parallel()
	table := tableWithEncoding(t, "LATIN1")
	s := table.scanner(defaults())
	table.insert(1)
	claim, _ := table.claimNew(s, plenty)
	const reason = `no queue is bound to exchange "заказы"`
	if left := table.mark(s, claim, event.Mark{Status: event.Pending, Delay: time.Hour, Error: reason, Verdict: event.Nacked, Destination: "x/y"}); left != 0 {
		t.Errorf("%d not written back", left)
	}
	if kept := one[string](table, "select last_error from outbox.events"); kept != `no queue is bound to exchange "??????"` {
		t.Errorf("kept %s", kept)
	}
	if n, err := s.RetryWaiting(t.Context(), event.WaitingFilter{Destination: "x/y", Limit: 10}); n != 1 || err != nil {
		t.Errorf("%d made due, %v", n, err)
	}
}
