package scanner

import (
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"
)

// keepSecond lets a trigger execute action instead of each update of the event 2.
func keepSecond(action string) string {
	return `create function outbox.keep() returns trigger language plpgsql as $$ begin ` + action + `; end $$;
		create trigger keep before update on outbox.events for each row when (old.sequence = 2) execute function outbox.keep()`
}

// Each case has three new events of one key, and then changes something. A claim has to give the same result with TryShort as without.
func TestShortClaimHasTheResultOfTheGeneralOne(t *testing.T) {
	t.Parallel()
	const second = " where sequence = 2"
	const later = "select outbox.enqueue('test', 1, 'e', '{}', available_at => now() + interval '%s')"
	shared := newTable(t)
	for name, c := range map[string]struct {
		change  string
		isOpen  bool // whether the transaction with the change stays open
		isShort bool
	}{
		"ordinary": {isShort: true},
		"no event": {isShort: true, change: "delete from outbox.events"},
		"all columns": {isShort: true, change: `update outbox.events set headers = '{"a": 1}', properties = '{"priority": 1}', bulk = null,
			routing_key = 'r', exchange = 'x', content_type = 'c', mandatory = false, payload = null, payload_bytes = 'bytes'` + second},
		"compressed":            {isShort: true, change: "update outbox.events set payload = to_json(repeat('x', 10000))" + second},
		"earlier event is DEAD": {isShort: true, change: "update outbox.events set status = 'DEAD' where sequence = 1"},
		"open writer":           {isShort: true, change: enqueue, isOpen: true},
		"scheduled for later":   {isShort: true, change: fmt.Sprintf(later, "2 hours")},

		"too many":             {change: fmt.Sprint(enqueue, " from generate_series(1, ", maxShortClaim, ")")},
		"large":                {change: "update outbox.events set payload = to_json(repeat('x', 100000))" + second},
		"locked":               {change: "select from outbox.events" + second + " for update", isOpen: true},
		"kept by a trigger":    {change: keepSecond("return null")},
		"refused by a trigger": {change: keepSecond("raise 'no'")},
		"not due":              {change: "update outbox.events set available_at = 'infinity'" + second},
		"claimed before":       {change: "update outbox.events set status = 'PUBLISHING', term = 1, claim_expires_at = now(), attempts = 1" + second},
		"paused":               {change: "select outbox.pause(null, 'test')"},
		"type is paused":       {change: "select outbox.pause('other', 'test')"},
		"scheduled soon":       {change: fmt.Sprintf(later, "30 minutes")},
		"bulk":                 {change: "select outbox.enqueue('test', 1, 'e', '{}', bulk => true)"},
		"no event, no owner":   {change: "delete from outbox.events; delete from outbox.owner"},
		"term is over":         {change: "delete from outbox.owner"},
	} {
		t.Run(name, func(t *testing.T) {
			table := &table{tb: t, url: shared.url, pool: shared.pool}
			s := table.scanner(defaults())
			claimWith := func(tryShort bool) (claim Claim, rows string, err error) {
				table.exec(`drop function if exists outbox.keep cascade; delete from outbox.pauses; delete from outbox.events;
					alter sequence outbox.events_sequence_seq restart`)
				o := table.ownWith(s, FirstTerm())
				o.request.LookAhead = time.Hour
				o.request.MaxBytes = 1 << 20
				o.claim(nil)
				table.insert(3, "ordering_key", "'a'", "id", "md5(n::text)::uuid")
				other := table.connect("begin", c.change)
				defer table.execIn(other, "rollback")
				if !c.isOpen {
					table.execIn(other, "commit")
				}
				o.request.TryShort = tryShort
				claim, err = o.tryClaim(nil)
				return claim, one[string](table, `select array(select (sequence, status, attempts, takeovers, waits_for, holds_key, claim_id = $1)
					from outbox.events order by sequence)::text`, claim.ID), err
			}
			want, wantRows, wantErr := claimWith(false)
			got, gotRows, err := claimWith(true)
			if got.IsShort != c.isShort {
				t.Errorf("IsShort is %t", got.IsShort)
			}
			if IsRefusal(err) != IsRefusal(wantErr) || errors.Is(err, ErrTermOver) != errors.Is(wantErr, ErrTermOver) || (err == nil) != (wantErr == nil) {
				t.Errorf("the error is %v, want %v", err, wantErr)
			}
			if got, want := comparablePart(got), comparablePart(want); !reflect.DeepEqual(got, want) {
				t.Errorf("got  %+v\nwant %+v", got, want)
			}
			if gotRows != wantRows {
				t.Errorf("the table contains %s, want %s", gotRows, wantRows)
			}
		})
	}
}

// comparablePart returns what two claims of equal events have in common: no times, and no random ids.
func comparablePart(claim Claim) []any {
	parts := []any{fmt.Sprint(claim.Pauses, slices.Sorted(maps.Keys(claim.DueIn)), claim.Skipped, claim.LastSequence, claim.MoreNew)}
	for i := range claim.Events {
		e := claim.Events[i]
		e.ID = uuid.Nil
		e.CreatedAt = time.Time{}
		e.ClaimedAt = time.Time{}
		e.LagAtClaim = 0
		parts = append(parts, e)
	}
	return parts
}

// A transaction commits behind the frontier after several short claims have passed it.
func TestShortClaimDoesNotPassALateCommit(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		insert  string
		want    []int64
		isShort bool
	}{
		"new":  {enqueue, []int64{1, 6}, true},
		"bulk": {"select outbox.enqueue('test', 1, 'e', '{}', bulk => true)", []int64{6}, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			table := newTable(t)
			o := table.own()
			o.request.TryShort = true
			writer := table.connect("begin", c.insert)
			for n := range int64(4) {
				table.insert(1)
				if !o.mustClaim(nil, n+2).IsShort {
					t.Fatal("an open transaction has prevented the short claim")
				}
			}
			table.execIn(writer, "commit")
			table.insert(1)
			claim := o.mustClaim(nil, c.want...)
			if _, seesBulk := claim.DueIn[ForCapacity]; claim.IsShort != c.isShort || seesBulk == c.isShort {
				t.Errorf("IsShort is %t, and DueIn %v", claim.IsShort, claim.DueIn)
			}
		})
	}
}
