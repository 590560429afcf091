//go:build failpoints

package failpoint

import (
	"os"
	"os/signal"
	"slices"
	"sync"
	"syscall"

	"github.com/outbox-relay/outbox-relay/event"
)

// suspend suspends the process with SIGSTOP when it is called for the first time, and returns after a test has resumed it with SIGCONT.
// Without the wait for SIGCONT the calling thread could go on for a moment, because SIGSTOP does not stop all threads at once. Later calls
// do nothing.
var suspend = sync.OnceFunc(func() {
	resumed := make(chan os.Signal, 1)
	signal.Notify(resumed, syscall.SIGCONT)
	_ = syscall.Kill(os.Getpid(), syscall.SIGSTOP)
	<-resumed
	signal.Stop(resumed)
})

// Here kills the process with SIGKILL if the environment variable OUTBOX_FAILPOINT contains the name of this point. If
// OUTBOX_FAILPOINT_TYPE is set, Here kills the process only if one of the events has this type. With OUTBOX_FAILPOINT_SIGNAL=STOP it
// suspends the process instead, but only once.
func Here(point string, events ...event.Event) {
	wantedType, isTypeSet := os.LookupEnv("OUTBOX_FAILPOINT_TYPE")
	hasType := func(e event.Event) bool { return e.Type == wantedType }
	if os.Getenv("OUTBOX_FAILPOINT") != point || isTypeSet && !slices.ContainsFunc(events, hasType) {
		return
	}
	if os.Getenv("OUTBOX_FAILPOINT_SIGNAL") == "STOP" {
		suspend()
		return
	}
	_ = syscall.Kill(os.Getpid(), syscall.SIGKILL)
	select {} // wait until the signal has killed the process
}
