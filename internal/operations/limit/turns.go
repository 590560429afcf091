package limit

import (
	"context"
	"errors"
	"time"
)

// ErrBusy means that a request has got no turn in time.
var ErrBusy = errors.New("the relay is busy with other requests of this kind, which are slow or whose clients do not read the answers: try again later")

// Turns limits the number of requests that are handled at the same time. Any goroutine may use it.
type Turns struct {
	taken chan struct{} // contains a value for each request that holds a turn
}

// NewTurns returns n turns.
func NewTurns(n int) Turns { return Turns{make(chan struct{}, n)} }

// Take waits for a turn, and returns ErrBusy after the timeout or when ctx is done. ctx is the context of a request, or derived from it. The
// caller calls release after it has written the answer.
//
// Call Take only after checking the client's access, because a request with a turn keeps its connection, and makes others wait.
func (t Turns) Take(ctx context.Context, timeout time.Duration) (release func(), err error) {
	select {
	case t.taken <- struct{}{}:
	case <-time.After(timeout):
		return nil, ErrBusy
	case <-ctx.Done():
		return nil, ErrBusy
	}
	c, ok := ctx.Value(connectionKey{}).(*connection)
	if !ok { // the server does not come from NewServer
		return func() { <-t.taken }, nil
	}
	c.holdsTurn.Store(true)
	return func() {
		c.holdsTurn.Store(false)
		<-t.taken
	}, nil
}

// OperatorTurns are the turns of the API, or those of the operations page. Each kind of request has its own, so that slow searches keep
// nobody from seeing the status, or from pausing the outbox.
type OperatorTurns struct {
	Status  Turns // for the status and the overview, whose answers are small
	Reads   Turns // for events and lists, each of which can take tens of megabytes
	Changes Turns // for redeliveries and discards, which keep up to a megabyte of ids, perhaps for hours
	Pauses  Turns // for pause and resume, which are quick, and urgent in an incident
}

// NewOperatorTurns returns as many turns as fit the memory limit of the Helm chart.
func NewOperatorTurns() OperatorTurns {
	return OperatorTurns{Status: NewTurns(8), Reads: NewTurns(3), Changes: NewTurns(8), Pauses: NewTurns(2)}
}
