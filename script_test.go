package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/rogpeppe/go-internal/testscript"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

var update = flag.Bool("update", false, "write what the program prints into the scripts")

// TestScripts runs testdata/*.txtar, which check the output and the exit codes of the commands. Each script has its own database, and its
// own vhost if it runs a relay. Besides testscript's own commands, scripts can use
//
//	sql [NAME] STATEMENT       runs a statement, and stores the resulting value in the variable NAME
//	eventually CONDITION       waits until a condition in SQL is true
//	json PATH VALUE            checks that the last stdout is JSON with this value at a path such as events.0.status
//	bind KEY                   binds a queue to the exchange "outbox"
//	received ID                checks that the queue contains the redelivered message with this id, and no other
func TestScripts(t *testing.T) {
	scripts, err := filepath.Glob("testdata/*.txtar")
	if err != nil || len(scripts) == 0 {
		t.Fatal("no scripts", err)
	}
	for _, script := range scripts {
		t.Run(strings.TrimSuffix(filepath.Base(script), ".txtar"), func(t *testing.T) {
			t.Parallel()
			text, err := os.ReadFile(script)
			if err != nil {
				t.Fatal(err)
			}
			s := &scripted{database: stacktest.NewDatabase(t)}
			env := []string{"DATABASE_URL=" + s.database, "OUTBOX_HTTP_ADDR=", "NO_COLOR=1", "GORACE=atexit_sleep_ms=0"}
			if strings.Contains(string(text), "outbox-relay run") || strings.Contains(string(text), "outbox-relay doctor\n") {
				s.broker = stacktest.NewVhost(t)
				env = append(env, "AMQP_URL="+s.broker)
			}
			testscript.Run(t, testscript.Params{
				Files: []string{script}, UpdateScripts: *update,
				Setup: func(e *testscript.Env) error {
					e.Vars = append(e.Vars, env...)
					return nil
				},
				Cmds: map[string]func(*testscript.TestScript, bool, []string){
					"sql": s.sql, "eventually": s.eventually, "json": checkJSON, "bind": s.bind, "received": s.received,
				},
			})
		})
	}
}

type scripted struct{ database, broker string }

const queue = "script"

func (s *scripted) bind(ts *testscript.TestScript, _ bool, args []string) {
	s.channel(ts, func(ch *amqp.Channel) {
		_, err := ch.QueueDeclare(queue, true, false, false, false, nil)
		ts.Check(err)
		ts.Check(ch.QueueBind(queue, args[0], "outbox", false, nil))
	})
}

func (s *scripted) received(ts *testscript.TestScript, _ bool, args []string) {
	s.channel(ts, func(ch *amqp.Channel) {
		m, ok, err := ch.Get(queue, true)
		ts.Check(err)
		if !ok || m.MessageId != args[0] || m.Headers["x-outbox-redelivery"] != "1" {
			ts.Fatalf("got %t, %+v", ok, m)
		}
		if m, ok, _ := ch.Get(queue, true); ok {
			ts.Fatalf("and another: %+v", m)
		}
	})
}

func (s *scripted) channel(ts *testscript.TestScript, do func(*amqp.Channel)) {
	conn, err := amqp.Dial(s.broker)
	ts.Check(err)
	defer func() { _ = conn.Close() }()
	ch, err := conn.Channel()
	ts.Check(err)
	do(ch)
}

// one runs a statement, and returns the first value of the result as text.
func (s *scripted) one(ts *testscript.TestScript, statement string) string {
	conn, err := pgx.Connect(context.Background(), s.database)
	ts.Check(err)
	defer func() { _ = conn.Close(context.Background()) }()
	results, err := conn.PgConn().Exec(context.Background(), statement).ReadAll()
	ts.Check(err)
	if last := results[len(results)-1]; len(last.Rows) > 0 {
		return string(last.Rows[0][0])
	}
	return ""
}

func (s *scripted) sql(ts *testscript.TestScript, _ bool, args []string) {
	value := s.one(ts, args[len(args)-1])
	if len(args) == 2 {
		ts.Setenv(args[0], value)
	}
}

func (s *scripted) eventually(ts *testscript.TestScript, _ bool, args []string) {
	for deadline := time.Now().Add(stacktest.Timeout); s.one(ts, "select "+args[0]) != "t"; time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			ts.Fatalf("not within %s: %s", stacktest.Timeout, args[0])
		}
	}
}

func checkJSON(ts *testscript.TestScript, neg bool, args []string) {
	var value any
	ts.Check(json.Unmarshal([]byte(ts.ReadFile("stdout")), &value))
	for key := range strings.SplitSeq(args[0], ".") {
		switch v := value.(type) {
		case map[string]any:
			member, ok := v[key]
			if !ok {
				ts.Fatalf("no %s in %v", key, v)
			}
			value = member
		case []any:
			i, err := strconv.Atoi(key)
			if err != nil || i >= len(v) {
				ts.Fatalf("no %s in %v", key, v)
			}
			value = v[i]
		default:
			ts.Fatalf("no %s in %v", key, v)
		}
	}
	if got := fmt.Sprint(value); (got == args[1]) == neg {
		ts.Fatalf("%s is %s", args[0], got)
	}
}
