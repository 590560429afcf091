package config

import (
	"reflect"
	"strings"
	"testing"
	"time"
)

func TestEntriesInherit(t *testing.T) {
	env := map[string]string{"DATABASE_URL": "postgres://general/db", "OUTBOX_LISTEN_URL": "postgres://direct/db"}
	s, err := parse(t, env, "--config", writeFile(t, `
outboxes:
  - name: plain
  - name: own
    schema: tenant_*
    database-url: postgres://other/db
    amqp-url: [amqp://a, amqp://b]
    exchange: ""
    routing-key: "{{.Outbox}}"
    scan-interval: 1s
schema: general
`))
	if err != nil {
		t.Fatal(err)
	}
	want := []Entry{{Name: "plain", Schema: "general", Database: Source{URL: "postgres://general/db"}, InheritsDatabase: true}, {
		Name: "own", Schema: "tenant_*", Database: Source{URL: "postgres://other/db"}, AMQPURLs: []string{"amqp://a", "amqp://b"},
		Exchange: new(""), RoutingKey: "{{.Outbox}}", ScanInterval: time.Second,
	}}
	if !reflect.DeepEqual(s.Outboxes, want) {
		t.Fatalf("got %+v, want %+v", s.Outboxes, want)
	}
	if plain, own := want[0].ListenSource(&s.Relay), want[1].ListenSource(&s.Relay); plain.URL != s.ListenURL || own != (Source{}) {
		t.Errorf("URLs for LISTEN: %v and %v", plain, own)
	}
	if b := want[1].Broker(Broker{AMQPURLFile: "general", Exchange: "outbox", ExchangeType: "topic"}); b.AMQPURLFile+b.Exchange+b.ExchangeType != "" {
		t.Errorf("inherited too much: %+v", b)
	}
}

func TestWrongEntries(t *testing.T) {
	for list, want := range map[string]string{
		``:                              "outboxes must be a list with at least one entry",
		`[]`:                            "outboxes must be a list with at least one entry",
		`["postgres://u:s3cret@h/d"]`:   "entry 1 of outboxes, in FILE, line 1: write one setting per line",
		`[{name: a}, {schema: b}]`:      "entry 2 of outboxes, in FILE, line 1: name is missing",
		`[{name: a.b}]`:                 `name of entry 1 of outboxes is "a.b"`,
		`[{name: "amqp://u:s3cret@h"}]`: `name of entry 1 of outboxes is "amqp://u:***@h"`,

		`[{name: a}, {name: a, schema: b}]`: `outbox "a", in FILE, line 1: an earlier entry has the same name`,
		`[{name: a}, {name: b}]`:            `outbox "b", in FILE, line 1: outbox "a" has the same database and schema`,
		`[{lease: 5s, name: a}]`:            `outbox "a", in FILE, line 1: an entry has no setting "lease", only name, schema,`,
		`[{name: a, schema: b, schema: c}]`: "schema is set twice",
		`[{name: a, schema: [b]}]`:          "schema takes a single value",
		`[{name: a, schema: pg_x}]`:         `schema of outbox "a" is "pg_x", in FILE, line 1: must not begin with pg_`,
		`[{name: a, amqp-url: ""}]`:         "must not be empty",
		`[{name: a, amqp-url: []}]`:         "must not be empty",
		`[{name: a, scan-interval: 5}]`:     "write a number and a unit",
		`[{name: a, scan-interval: 0s}]`:    "must be at least 10ms",
		`[{name: a, routing-key: "{{"}]`:    `routing-key of outbox "a"`,

		`[{name: a, database-url: "mysql://u:s3cret@h"}]`:          `database-url of outbox "a" is "mysql://u:***@h"`,
		`[{name: a, listen-url: "mysql://u:s3cret@h"}]`:            `listen-url of outbox "a"`,
		`[{name: a, amqp-url: ["amqp://h", "http://u:s3cret@h"]}]`: `amqp-url of outbox "a"`,
		`[{name: a, amqp-url-file: /missing}]`:                     `amqp-url-file of outbox "a" is "/missing", in FILE, line 1: can't be read`,
		`[{name: a, database-url: host=h, database-url-file: f}]`:  `must not be set together with database-url of outbox "a"`,
		`[{name: a}, {name: b, schema: b, listen-url: host=h}]`:    `listen-url must be the same as for outbox "a"`,
	} {
		file := writeFile(t, "outboxes: "+list)
		_, err := parse(t, nil, "--config", file)
		if err == nil {
			t.Errorf("%s: no error", list)
		} else if got := strings.ReplaceAll(err.Error(), file, "FILE"); !strings.Contains(got, want) || strings.Contains(got, "s3cret") || strings.Contains(got, "\n") {
			t.Errorf("%s: got %s, want only %s", list, got, want)
		}
	}
}
