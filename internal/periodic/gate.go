package periodic

import "sync"

// Gate delays jobs that are due. While it is closed, they wait in line until AdmitOne lets them pass. The zero value is open. Any goroutine
// may call the methods.
type Gate struct {
	mu   sync.Mutex
	pass chan struct{} // unbuffered, so that its receivers are the line; nil while the gate is open
}

// SetOpen opens or closes the gate. Opening it lets all waiting jobs pass.
func (g *Gate) SetOpen(open bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	switch {
	case open && g.pass != nil:
		close(g.pass)
		g.pass = nil
	case !open && g.pass == nil:
		g.pass = make(chan struct{})
	}
}

// AdmitOne lets the job pass that has waited longest. It does nothing if no job waits.
func (g *Gate) AdmitOne() {
	g.mu.Lock()
	defer g.mu.Unlock()
	select {
	case g.pass <- struct{}{}:
	default:
	}
}

// line returns the channel that a job has to receive from, or nil if the gate is open.
func (g *Gate) line() <-chan struct{} {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.pass
}
