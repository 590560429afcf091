package config

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

func TestEntriesInherit(t *testing.T) {
	env := map[string]string{"DATABASE_URL": "postgres://general/db", "OUTBOX_LISTEN_URL": "postgres://direct/db"}
	env["AMQP_URL_FILE"] = writeFile(t, "amqp://general")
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
	var got []string
	for _, c := range s.Configs {
		urls, _ := c.ReadAMQPURLs()
		got = append(got, fmt.Sprintf("%s %s %s listen=%t %s %q %q %s %s", c.Name, c.Schema, c.Database.ConnConfig.Host, c.Listen != nil,
			urls, c.Exchange, c.ExchangeType, c.RoutingKey, c.ScanInterval))
	}
	want := []string{
		`plain general general listen=true [amqp://general] "outbox" "topic" {{.EventType}} 5s`,
		`own tenant_* other listen=false [amqp://a amqp://b] "" "" {{.Outbox}} 1s`,
	}
	if !slices.Equal(got, want) {
		t.Errorf("got  %q\nwant %q", got, want)
	}
}

func TestWrongEntries(t *testing.T) {
	for list, want := range map[string]string{
		``:                              "outboxes must be a list with at least one entry",
		`[]`:                            "outboxes must be a list with at least one entry",
		`["postgres://u:s3cret@h/d"]`:   "FILE, line 1: write one setting per line",
		`[{name: a}, {schema: b}]`:      "FILE, line 1: this entry of outboxes has no name",
		`[{name: a.b}]`:                 `is "a.b", in FILE, line 1: must consist of`,
		`[{name: "amqp://u:s3cret@h"}]`: `is "amqp://u:***@h"`,

		`[{name: a}, {name: a, schema: b}]`: `"a", in FILE, line 1: an earlier outbox has the same name`,
		`[{name: a}, {name: b}]`:            `"b", in FILE, line 1: outbox "a" has the same database and schema`,
		`[{lease: 5s, name: a}]`:            `FILE, line 1: an entry has no setting "lease", only name, schema,`,
		`[{name: a, schema: b, schema: c}]`: `"schema" is set twice`,
		`[{name: a, schema: [b]}]`:          "schema takes a single value",
		`[{name: a, schema: pg_x}]`:         `schema of outbox "a" is "pg_x", in FILE, line 1: must not begin with pg_`,
		`[{name: a, amqp-url: ""}]`:         "must not be empty",
		`[{name: a, amqp-url: []}]`:         "must not be empty",
		`[{name: a, scan-interval: 5}]`:     "write a number and a unit",
		`[{name: a, scan-interval: 0s}]`:    "must be longer than 0",
		`[{name: a, scan-interval: 1ms}]`:   "must be at least 10ms",
		`[{name: a, routing-key: "{{"}]`:    `routing-key of outbox "a"`,

		`[{name: a, database-url: "mysql://u:s3cret@h"}]`:          `database-url of outbox "a" is "mysql://u:***@h"`,
		`[{name: a, listen-url: "mysql://u:s3cret@h"}]`:            `listen-url of outbox "a"`,
		`[{name: a, amqp-url: ["amqp://h", "http://u:s3cret@h"]}]`: `amqp-url of outbox "a"`,
		`[{name: a, amqp-url-file: /missing}]`:                     `amqp-url-file of outbox "a" is "***", in FILE, line 1: can't be read`,
		`[{name: a, database-url: host=h, database-url-file: f}]`:  `database-url-file of outbox "a" is "***", in FILE, line 1: must not be set together`,
		`[{name: a}, {name: b, schema: b, listen-url: host=h}]`:    `listen-url and wake must be the same as for outbox "a"`,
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
