package consumer_test

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/uuid"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	"github.com/outbox-relay/outbox-relay/sql"
)

// Each program passes wrong options, and then consumes with options that are not the defaults. The type of an event
// chooses a mistake of the handler, and the last event stops the consumer.
const (
	typeScriptWithMistakes = `
import { consume } from './consumer.ts'
await consume({ name: '', routingKeys: 'a', workers: '4', timeout: 20, maxAttempts: 0, prefetch: 70000, logger: {}, worker: 1 })
  .catch((error) => console.log(error.message))

const stop = new AbortController()
const log = (text) => console.log('own logger: ' + text)
let earlier
const handlers = {
  'keeps db': async (db) => { earlier = db },
  'uses an earlier db': () => new Promise((_, reject) => { earlier.query('SELECT', reject) }),
  'hides an error': async (db) => await db.query('SELECT 1/0').catch(() => {}),
  'throws no error': async () => { throw Object.create(null) },
  commits: async (db) => await db.query({ text: 'commit' }),
  releases: async (db) => db.release(),
  hangs: () => new Promise(() => {}),
  stops: async () => stop.abort()
}
await consume({
  name: 'own', routingKeys: ['#'], handle: (db, event) => handlers[event.type](db), signal: stop.signal, timeout: 5000,
  maxAttempts: 1, schema: 'Odd %s "schema"', exchange: 'amq.topic', queue: 'own.1', logger: { info: log, warn: log, error: log }
})`

	pythonWithMistakes = `
import asyncio, contextlib, logging, sys, threading, psycopg
from consumer import consume
try:
    consume("", "a", asyncio.sleep, workers="4", timeout=0, max_attempts=0, prefetch=70000, logger=print)
except ValueError as error:
    print(error, flush=True)

stop = threading.Event()
logging.basicConfig(format="%(name)s: %(message)s", level=logging.INFO)
def hide_error(db):
    with contextlib.suppress(Exception):
        db.execute("SELECT 1/0")
handlers = {
    "sets a row factory": lambda db: setattr(db, "row_factory", psycopg.rows.dict_row),
    "returns a coroutine": lambda db: asyncio.sleep(0),
    "hides an error": hide_error,
    "commits": lambda db: db.commit(),
    "exits": lambda db: sys.exit(3),
    "hangs": lambda db: threading.Event().wait(),
    "stops": lambda db: stop.set(),
}
consume("own", ["#"], lambda db, event: handlers[event.type](db), stop, timeout=5, max_attempts=1,
        schema='Odd %s "schema"', exchange="amq.topic", queue="own.1", logger=logging.getLogger("own logger"))`
)

// mistake is the type of an event, and a part of the error with which it is given up. Without an error it is handled.
type mistake struct{ eventType, wantError string }

//test:slow needs Python and Node.js
func TestOptionsAndMistakesOfHandlers(t *testing.T) {
	t.Parallel()
	t.Run("TypeScript", func(t *testing.T) {
		dir := typeScriptDir(t)
		must(t, os.WriteFile(filepath.Join(dir, "mistakes.js"), []byte(typeScriptWithMistakes), 0o600))
		output := runWithMistakes(t, dir, []string{"node", "mistakes.js"},
			mistake{"releases", ""}, mistake{"keeps db", ""},
			mistake{"uses an earlier db", "has ended"}, mistake{"throws no error", "null prototype"})
		wantTexts(t, output, "routingKeys must", "maxAttempts must", "timeout (milliseconds) must", "worker is not an option")
	})
	t.Run("Python", func(t *testing.T) {
		output := runWithMistakes(t, "../../examples/python", []string{"/usr/bin/python3", "-Bc", pythonWithMistakes},
			mistake{"sets a row factory", ""}, mistake{"returns a coroutine", "coroutine"}, mistake{"exits", "SystemExit"})
		wantTexts(t, output, "routing_keys must", "max_attempts must", "timeout must")
	})
}

// runWithMistakes runs one of the two programs, checks what both have in common, and returns the output.
func runWithMistakes(t *testing.T, dir string, command []string, mistakes ...mistake) string {
	mistakes = append(mistakes, mistake{"commits", "must not"},
		mistake{"hides an error", "aborted"}, mistake{"hangs", "than the timeout"}, mistake{"stops", ""})
	databaseURL, amqpURL := stacktest.NewDatabase(t), stacktest.NewVhost(t)
	db := stacktest.Connect(t, databaseURL)
	must(t, sql.Migrate(t.Context(), db, `Odd %s "schema"`, nil))
	stacktest.Exec(t, db, `set search_path = "Odd %s ""schema"""`)

	ctx, cancel := context.WithTimeout(t.Context(), stacktest.Timeout)
	defer cancel()
	var output stacktest.Buffer
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	cmd.Dir, cmd.Stdout, cmd.Stderr = dir, &output, &output
	cmd.Env = append(cmd.Environ(), "DATABASE_URL="+databaseURL, "AMQP_URL="+amqpURL)
	must(t, cmd.Start())
	defer func() { t.Log(output.String()) }()
	stacktest.Eventually(t, "it consumes", func() bool { return strings.Contains(output.String(), "own logger: consuming") })

	broker, err := amqp.Dial(amqpURL)
	must(t, err)
	defer func() { _ = broker.Close() }()
	channel, err := broker.Channel()
	must(t, err)
	ids := map[mistake]string{}
	for _, m := range mistakes {
		ids[m] = uuid.NewString()
		message := amqp.Publishing{MessageId: ids[m], Type: m.eventType, Headers: amqp.Table{"x-outbox-ordering-key": "one"}}
		must(t, channel.PublishWithContext(ctx, "amq.topic", "any", false, false, message))
	}
	must(t, cmd.Wait())

	for m, id := range ids {
		var isHandled bool
		var lastError string
		must(t, db.QueryRow(ctx, `select exists (select from inbox where event_id = $1), coalesce((select last_error
			from inbox_failures where (consumer, event_id, queue, attempts, is_given_up) = ('own', $1, 'own.1', 1, true)), '')`,
			id).Scan(&isHandled, &lastError))
		if isHandled != (m.wantError == "") || !strings.Contains(lastError, m.wantError) {
			t.Errorf("a handler that %s: handled is %t, and the error is %q", m.eventType, isHandled, lastError)
		}
	}
	wantTexts(t, output.String(), "name must", "handle must", "workers must", "prefetch must", "logger must")
	return output.String()
}

func wantTexts(t *testing.T, output string, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if !strings.Contains(output, text) {
			t.Errorf("the output lacks %q", text)
		}
	}
}
