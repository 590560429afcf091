package integration_test

import (
	"net/url"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// errorOfAStall matches the errors that a relay may log only because the machine has stalled it or its servers.
var errorOfAStall = regexp.MustCompile("lock timeout|deadline exceeded|i/o timeout|no notification within|has another owner")

// What a role or a database sets for its services, and sensibly, is not what a relay needs: timeouts, isolation, encoding. Here
// it is the server that is told so at the start of each session; what the relay says itself counts for more in either case.
func TestSettingsForOtherSessionsDoNoHarm(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	c := o.consume()
	l := newLedger()
	const forPeople = "-c default_transaction_isolation=serializable -c client_encoding=latin1 " +
		"-c standard_conforming_strings=off -c DateStyle=SQL,DMY -c IntervalStyle=sql_standard " +
		"-c bytea_output=escape -c extra_float_digits=0 -c quote_all_identifiers=on -c enable_indexscan=off"
	with := func(settings string) *outbox {
		return o.via(o.databaseURL+"&options="+strings.ReplaceAll(url.QueryEscape(settings), "+", "%20"), o.amqpURL)
	}
	here := with(forPeople + " -c statement_timeout=5000 -c idle_session_timeout=10000")
	relays := []*process{here.relay(noScan).ready(), here.relay(noScan).ready()}
	// The claim of this event takes longer than the server allows a statement.
	o.exec("create function wait() returns trigger language plpgsql as $$ begin perform pg_sleep(7); return null; end $$")
	o.exec("create trigger wait after update on " + o.events + " for each row when (new.status = 'PUBLISHING') execute function wait()")
	o.insert(l, "slow", 1)
	o.reconcile(l, c)
	o.exec("drop trigger wait on " + o.events)
	o.commitOneByOne(l, 8, 20, 5*time.Millisecond)
	o.reconcile(l, c)
	id := ""
	must(t, o.pool.QueryRow(t.Context(), "select id::text from "+o.events+" limit 1").Scan(&id))
	for _, args := range [][]string{{"status"}, {"list"}, {"show", id}, {"redeliver", "--yes", "--reason=test", id}, append([]string{"doctor"}, o.flags()...)} {
		if code, said := with(forPeople).run(args...); code != 0 {
			t.Errorf("%s: exit code %d and %s", args[0], code, said)
		}
	}
	stacktest.Eventually(t, "both listeners have been idle for longer than a session may be", func() bool {
		return o.count("select count(*) from pg_stat_activity where "+isListener+" and state_change < clock_timestamp() - interval '11 s'") == 2
	})
	for _, relay := range relays {
		relay.stop()
		for _, line := range relay.lines(0) {
			if line.Error != "" && !errorOfAStall.MatchString(line.Error) {
				t.Errorf("logged %s", line.text)
			}
		}
	}
}
