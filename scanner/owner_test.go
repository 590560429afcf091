package scanner

import (
	"errors"
	"net/url"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/stack"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	"github.com/outbox-relay/outbox-relay/sql"
)

func TestRelayIsConnectedWhileItHasASession(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	s := table.scanner(defaults())
	table.connect("set application_name = '" + sql.ApplicationName("outbox", "single") + "'")
	table.connect("set application_name = '" + sql.ApplicationName("*", "of many") + "'")
	table.connect("set application_name = '" + sql.ApplicationName("outbox", s.opts.Instance) + "'")
	for instance, want := range map[string]bool{"single": true, "of many": true, "dead": false, s.opts.Instance: false} {
		if got, err := s.IsConnected(t.Context(), instance); got != want || err != nil {
			t.Errorf("%s: %t, %v", instance, got, err)
		}
	}
}

func readOwner(t *testing.T, s *Scanner) Owner {
	t.Helper()
	owner, err := s.ReadOwner(t.Context())
	check(t, err)
	return owner
}

// Under overload a takeover can wait for a connection for seconds. An owner that keeps failing writes heartbeats that
// have expired already.
func TestValidHeartbeatAfterTheLookPreventsTheTakeover(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	owner, standby := table.own(), table.scanner(defaults())
	seen := readOwner(t, standby)
	for _, validFor := range []time.Duration{time.Hour, -time.Second} {
		check(t, owner.Heartbeat(t.Context(), owner.request.Term, validFor))
		if ok, err := standby.TakeOver(t.Context(), seen, FirstTerm(), time.Hour); ok != (validFor < 0) || err != nil {
			t.Errorf("after a heartbeat that is valid for %s: %t, %v", validFor, ok, err)
		}
	}
}

func TestOnlyOneRelayTakesOver(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	first, s := table.own(), table.scanner(defaults())
	term, seen := FirstTerm(), readOwner(t, s)
	for _, c := range []struct {
		previous Owner
		next     Term
		want     bool
	}{{Owner{}, term, false}, {seen, term, true}, {seen, FirstTerm(), false}} {
		if ok, err := s.TakeOver(t.Context(), c.previous, c.next, time.Hour); ok != c.want || err != nil {
			t.Errorf("%+v: %t, %v", c, ok, err)
		}
	}
	if err := first.Heartbeat(t.Context(), first.request.Term, -time.Hour); !errors.Is(err, ErrTermOver) {
		t.Errorf("the heartbeat of the previous owner returns %v", err)
	}
	resigned, _ := first.Resign(t.Context(), first.request.Term)
	if got, err := s.ReadOwner(t.Context()); err != nil || resigned || got.Term != term || got.ValidForSeconds < 600 {
		t.Errorf("the previous owner has changed the owner to %+v, %v", got, err)
	}
	resigned, _ = s.Resign(t.Context(), term)
	if got, err := s.ReadOwner(t.Context()); err != nil || !resigned || got.Term != 0 {
		t.Errorf("the owner is %+v after it has resigned, %v", got, err)
	}
}

func TestTermThatIsOverCanOnlyMarkAsPublished(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	old := table.own()
	table.insert(1)
	first := old.mustClaim(nil, 1)
	table.insert(1)
	second := old.mustClaim(nil, 2)
	table.insert(1)
	next := table.own()
	_, claimErr := old.tryClaim(nil)
	_, scanErr := old.Scan(t.Context(), &old.request.CommonArgs)
	if !errors.Is(claimErr, ErrTermOver) || !errors.Is(scanErr, ErrTermOver) {
		t.Errorf("the claim returns %v, and the scan %v", claimErr, scanErr)
	}
	if len(old.mark(first, published)) != 0 || len(old.mark(second, dead)) != 1 {
		t.Error("want the first event PUBLISHED, and the second unchanged")
	}
	if e := next.mustClaim(nil, 2, 3).Events; e[0].Takeovers != 1 || e[0].Attempt != 1 || e[1].Takeovers != 0 {
		t.Errorf("claimed %+v", e)
	}
	if err := old.mark(second, published)[second.Events[0].ID]; !errors.Is(err, ErrClaimLost) {
		t.Errorf("the mark of an event that was claimed again returns %v", err)
	}
}

func TestTakeoverWaitsForARunningClaim(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	old, s := table.own(), table.scanner(defaults())
	table.insert(1)
	table.exec(`create table slow as select;
		create function slow() returns trigger language plpgsql as $$
		begin while exists (select from public.slow) loop perform pg_sleep(0.01); end loop; return new; end $$;
		create trigger slow before update on outbox.events for each row execute function slow()`)
	old.claimTimeout = stacktest.Timeout
	claimed := make(chan error)
	go func() { _, err := old.tryClaim(nil); claimed <- err }()
	stacktest.Eventually(t, "the claim runs", func() bool {
		return one[bool](table, "select count(*) > 0 from pg_stat_activity where datname = current_database() and wait_event = 'PgSleep'")
	})
	if ok, err := s.TakeOver(t.Context(), readOwner(t, s), FirstTerm(), time.Minute); ok || err != nil {
		t.Errorf("the takeover returns %t, %v", ok, err)
	}
	table.exec("delete from slow")
	check(t, <-claimed)
	table.own().mustClaim(nil, 1)
}

func TestTakeoverEndsTheSessionOfAFrozenOwner(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	table.own()
	frozen := table.connect("begin", "select from outbox.owner for share")
	table.own()
	if frozen.Ping(t.Context()) == nil {
		t.Error("the session goes on")
	}
}

// Any login can get a lock on the table owner. If the relay tried to end that session, it would get an error at each attempt.
func TestTakeoverLeavesTheSessionsOfOtherRoles(t *testing.T) {
	t.Parallel()
	table := tableIn(t, stacktest.StartServers(t, stack.Options{NoRabbitMQ: true}).DatabaseURL) // because roles belong to the whole server
	table.exec(`create role relay login password 'secret' in role pg_read_all_stats; grant usage on schema outbox to relay;
		grant all on all tables in schema outbox to relay; grant all on all sequences in schema outbox to relay`)
	table.own()
	stranger := table.connect("begin", "lock outbox.owner in row share mode")
	relayURL, err := url.Parse(table.url)
	check(t, err)
	relayURL.User = url.UserPassword("relay", "secret")
	table.url = relayURL.String()
	table.pool, err = pgxpool.New(t.Context(), table.url)
	check(t, err)
	t.Cleanup(table.pool.Close)
	table.connect("begin", "select from outbox.owner for share") // the frozen owner
	table.own()
	check(t, stranger.Ping(t.Context()))
}

func TestExpiredLeaseIsClaimedAgain(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	o := table.own()
	table.insert(2)
	first := o.mustClaim(nil, 1, 2)
	table.exec("update outbox.events set claim_expires_at = now() where sequence = 2")
	o.frontier = Frontier{}
	if e := o.mustClaim(nil, 2).Events[0]; e.Attempt != 1 || e.Takeovers != 0 {
		t.Errorf("claimed %+v", e)
	}
	if lost := o.mark(first, dead); len(lost) != 1 || !errors.Is(lost[first.Events[1].ID], ErrClaimLost) {
		t.Errorf("not marked: %v", lost)
	}
}

func TestEventThatKillsItsRelaysIsClaimedAloneAndThenNotRead(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	table.insert(2)
	for range 3 {
		table.own().mustClaim(nil, 1, 2)
	}
	for takeovers := 3; takeovers <= 5; takeovers++ {
		if e := table.own().mustClaim(nil, 1).Events[0]; e.Takeovers != takeovers || (e.Payload == nil) != (takeovers == 5) {
			t.Errorf("after %d takeovers: %+v", takeovers, e)
		}
	}
	o := table.own()
	table.insert(1)
	o.mark(o.mustClaim(nil, 1), dead)
	o.mark(o.mustClaim(nil, 2), Mark{Status: event.Failed, WaitsFor: ForTime})
	if e := o.mustClaim(LaneSearch{ForTime, 10}, 2, 3).Events[0]; e.Takeovers != 0 {
		t.Errorf("%d takeovers count after a mark", e.Takeovers)
	}
}
