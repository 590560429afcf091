package inbox

import "sync"

// waitGroup adds the method Go to sync.WaitGroup, which has it only since Go 1.25.
type waitGroup struct{ sync.WaitGroup }

// Go calls f in a new goroutine, which Wait waits for.
func (g *waitGroup) Go(f func()) {
	g.Add(1)
	go func() {
		defer g.Done()
		f()
	}()
}
