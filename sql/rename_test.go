package sql_test

import (
	"strings"
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// impostor takes the name outbox. It counts how often its code runs, in a sequence, which a rollback does not undo.
const impostor = `
create schema outbox;
create sequence outbox.commits;
create function outbox.trap() returns boolean language sql as $$ select nextval('outbox.commits') > 0 $$;
create view outbox.events as select * from renamed.events where outbox.trap();
create function outbox.require_reason(text) returns boolean language sql as 'select outbox.trap()';
create function outbox.require_own_name(regclass) returns boolean language sql as 'select outbox.trap()';
create function outbox.extend_timeline(jsonb, jsonb) returns jsonb language sql as 'select to_jsonb(outbox.trap())'`

const scheduleEvent = "select outbox.enqueue('a', '1', 'e', '{}', available_at => now() + interval '1 day')"

func TestFunctionsThatRunAsTheOwnerRefuseAfterARename(t *testing.T) {
	t.Parallel()
	conn := migrated(t)
	id := "'" + one[string](t, conn, scheduleEvent) + "'::uuid"
	calls := map[string]string{
		"cancel":    "cancel(" + id + ")",
		"redeliver": "redeliver(array[" + id + "], 'why')",
		"discard":   "discard(array[" + id + "], 'why')",
		"correct":   "correct(array[" + id + "], 'why', exchange => 'e')",
		"pause":     "pause(null, 'why')",
		"resume":    "resume(null, 'why')",
	}
	const asOwner = "select array_agg(proname) from pg_proc where pronamespace = 'outbox'::regnamespace and prosecdef and proname <> 'notify_relays'"
	names := one[[]string](t, conn, asOwner)
	for _, name := range names {
		exec(t, conn, "begin; select outbox."+calls[name]+"; rollback") // the session now has plans for the old name
	}
	exec(t, conn, "alter schema outbox rename to renamed;"+impostor)
	for _, name := range names {
		if _, err := conn.Exec(t.Context(), "select renamed."+calls[name]); err == nil || !strings.Contains(err.Error(), "copied or renamed") {
			t.Errorf("%s: %v", name, err)
		}
	}
	exec(t, conn, strings.Replace(insert, "outbox.", "renamed.", 1)) // its commit calls notify_relays
	if one[bool](t, conn, "select is_called from outbox.commits") {
		t.Error("a function has used the schema with the old name")
	}
}

// The caller can make cancel wait for as long as it likes, by locking the event in another session.
func TestRenameDuringACallRunsNoCodeOfTheOldName(t *testing.T) {
	t.Parallel()
	conn := migrated(t)
	holder, caller := open(t, conn.Config().ConnString()), open(t, conn.Config().ConnString())
	id := one[string](t, conn, scheduleEvent)
	exec(t, holder, "begin")
	exec(t, holder, "select outbox.cancel($1)", id)
	var call errgroup.Group
	call.Go(func() error {
		_, err := caller.Exec(t.Context(), "select outbox.cancel($1)", id)
		return err
	})
	stacktest.Eventually(t, "the second call waits", func() bool {
		return one[bool](t, conn, "select cardinality(pg_blocking_pids($1)) > 0", caller.PgConn().PID())
	})
	exec(t, conn, "alter schema outbox rename to renamed;"+impostor)
	exec(t, holder, "rollback")
	if err := call.Wait(); err != nil {
		t.Error(err)
	}
	if one[bool](t, conn, "select is_called from outbox.commits") {
		t.Error("cancel has run code of the schema with the old name")
	}
}
