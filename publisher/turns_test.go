package publisher

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// Three silent types always ask for the suspects' channel in the same order. After a while one of them no longer asks.
func TestEachSilentTypeGetsEveryThirdTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var h history
		types := []string{"a", "b", "c"}
		for _, eventType := range types {
			h.recordSilentType(eventType)
		}
		var turns []string
		takeTurn := func() {
			holder := types[slices.IndexFunc(types, func(eventType string) bool { return !h.mustGiveWay(eventType) })]
			turns = append(turns, holder)
			h.beginTurn(holder)
			for _, eventType := range types {
				h.reserveTurn(eventType)
			}
			h.recordSilentType(holder)
		}
		for range 8 {
			takeTurn()
		}
		types = types[:2]
		time.Sleep(reservationLifetime)
		for range 3 {
			takeTurn()
		}
		if got, want := strings.Join(turns, ""), "abcabcab"+"aba"; got != want {
			t.Errorf("the turns are %s, want %s", got, want)
		}
	})
}
