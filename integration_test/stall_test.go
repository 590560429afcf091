package integration_test

import (
	"fmt"
	"path"
	"strings"
	"testing"
)

// A busy machine can stall a relay for seconds. Then a standby is right to replace it, and the relay itself to count a notification as missed.
// A test that expects neither can't tell that from a bug. But a bug happens again, and a stall hardly three times in a row.

// repeatIfStalled returns a parallel test that tries test up to three times. Only a call of maybeStalled leads to another try; other errors
// count at once.
func repeatIfStalled(test func(*testing.T)) func(*testing.T) {
	return func(t *testing.T) {
		t.Parallel()
		for range 2 {
			stalled := false
			t.Run("try", func(t *testing.T) {
				defer func() { stalled = t.Skipped() }()
				test(t)
			})
			if !stalled {
				return
			}
		}
		t.Run("last try", test)
	}
}

// maybeStalled ends the test because of something that only a stall may cause. The test fails, unless repeatIfStalled has another try.
func maybeStalled(tb testing.TB, format string, args ...any) {
	tb.Helper()
	if strings.HasPrefix(path.Base(tb.Name()), "try") {
		tb.Skip("trying again:", fmt.Sprintf(format, args...))
	}
	tb.Fatalf(format, args...)
}

// wantOwners checks that these relays together have become the owner at most n times.
func wantOwners(n int, relays ...*process) {
	relays[0].tb.Helper()
	owners := 0
	for _, p := range relays {
		owners += p.timesLogged(ownsOutbox)
	}
	if owners > n {
		maybeStalled(relays[0].tb, "an owner that works was replaced: relays have become the owner %d times, want %d", owners, n)
	}
}
