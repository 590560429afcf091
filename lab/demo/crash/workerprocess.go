package crash

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"path/filepath"
	"sync"

	"github.com/outbox-relay/outbox-relay/lab/child"
)

// workerProcess is a worker as its parent process sees it. A goroutine reads the replies.
type workerProcess struct {
	*child.Process
	in    io.WriteCloser
	ready chan reply
	read  chan struct{} // closed when there are no more replies

	mu      sync.Mutex
	to      *json.Encoder // in
	waiting map[string]chan reply
}

// startWorker starts a worker, and waits until it is ready. If the worker ends by itself, died is called.
func startWorker(ctx context.Context, program, dir string, p workerConfig, died func(error)) (*workerProcess, error) {
	cmd := exec.Command(program, WorkerArgument)
	cmd.Env = child.Environment()
	in, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	name := fmt.Sprintf("the %s of %q", p.Role, p.Scheme)
	process, err := child.Start(cmd, name, filepath.Join(dir, "actors.log"), died)
	if err != nil {
		return nil, err
	}
	a := &workerProcess{
		Process: process, in: in, to: json.NewEncoder(in),
		ready: make(chan reply, 1), read: make(chan struct{}), waiting: map[string]chan reply{},
	}
	go a.receive(json.NewDecoder(out))
	if err := a.to.Encode(p); err != nil {
		a.Kill()
		return nil, fmt.Errorf("telling %s what to do: %w", name, err)
	}
	if _, err := waitFor(ctx, a.ready); err != nil {
		a.Kill()
		return nil, err
	}
	return a, nil
}

func (a *workerProcess) receive(replies *json.Decoder) {
	defer close(a.read)
	for {
		var r reply
		if err := replies.Decode(&r); err != nil {
			return // the process has ended
		}
		if r.Number == "" {
			a.ready <- r
			continue
		}
		a.mu.Lock()
		a.waiting[r.Number] <- r
		delete(a.waiting, r.Number)
		a.mu.Unlock()
	}
}

// order sends an order to a service. The channel receives one reply, when the order was saved or the service has stopped at the crash
// point.
func (a *workerProcess) order(number string, crash point) (<-chan reply, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	answer := make(chan reply, 1)
	a.waiting[number] = answer
	if err := a.to.Encode(request{Number: number, Crash: crash}); err != nil {
		return nil, fmt.Errorf("ordering: %w", err)
	}
	return answer, nil
}

// waitFor waits for a reply, and returns the error that it contains.
func waitFor(ctx context.Context, answer <-chan reply) (reply, error) {
	select {
	case r := <-answer:
		if r.Error != "" {
			return r, errors.New(r.Error)
		}
		return r, nil
	case <-ctx.Done():
		return reply{}, ctx.Err()
	}
}

// Kill ends the process with SIGKILL, and closes its pipes.
func (a *workerProcess) Kill() {
	a.Process.Kill()
	<-a.read
	_ = a.in.Close()
}

// Stop ends a poller or a tailer with SIGTERM. It closes the input only after that, because otherwise the process could already be ending
// by itself, and the signal would kill it.
func (a *workerProcess) Stop() error {
	err := a.Process.Stop()
	<-a.read
	_ = a.in.Close()
	return err
}

// WaitUntilReady returns at once, because startWorker has already waited.
func (a *workerProcess) WaitUntilReady(context.Context) error { return nil }
