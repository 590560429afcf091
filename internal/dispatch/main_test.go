package dispatch

import (
	"runtime"
	"testing"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) {
	// With the race detector, Go 1.26 can crash in runtime.(*timer).maybeRunChan if goroutines of a synctest bubble run in parallel.
	runtime.GOMAXPROCS(1)
	goleak.VerifyTestMain(m)
}
