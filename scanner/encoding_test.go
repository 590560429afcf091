package scanner

import (
	"net/url"
	"strings"
	"testing"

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
	o := table.own()
	table.exec(`insert into outbox.events (aggregate_type, aggregate_id, event_type, payload) values ('t', '1', 'a', convert_from('\x2252656ee922','SQL_ASCII')::json)`)
	if claim := o.claim(nil); len(claim.Events) != 1 || string(claim.Events[0].Payload) != "\"Ren\xe9\"" {
		t.Errorf("claimed %+v", claim.Events)
	}
}

// An error message may have characters that the database's encoding lacks. The event is marked nevertheless.
func TestErrorsAreKeptInAnyEncoding(t *testing.T) {
	t.Parallel()
	table := tableWithEncoding(t, "LATIN1")
	o := table.own()
	table.insert(1)
	claim := o.claim(nil)
	const reason = `no queue is bound to exchange "заказы"`
	if left := o.mark(claim, Mark{Status: event.Dead, WaitsFor: ForOperator, Outcome: "returned", Error: reason}); len(left) > 0 {
		t.Errorf("not marked: %v", left)
	}
	if kept := one[string](table, "select last_error from outbox.events"); kept != `no queue is bound to exchange "??????"` {
		t.Errorf("kept %s", kept)
	}
}

func TestAnyErrorTextCanBeStored(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	o := table.own()
	for _, text := range []string{"x" + strings.Repeat("é", 5000), "broken \xff and \x00 in it", "\xe2\x82"} {
		table.insert(1)
		left := o.mark(o.claim(nil), Mark{Status: event.Dead, WaitsFor: ForOperator, Outcome: "returned", Error: text})
		if size := one[int](table, "select max(octet_length(last_error)) from outbox.events"); len(left) > 0 || size > 1000 {
			t.Errorf("%.20q: %d bytes were stored; not marked: %v", text, size, left)
		}
	}
}
