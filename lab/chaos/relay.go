package main

import (
	"bufio"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/outbox-relay/outbox-relay/lab/child"
)

// relay is a process of `outbox-relay run`. A goroutine waits for its end.
type relay struct {
	name     string
	cmd      *exec.Cmd
	httpAddr string
	ending   atomic.Bool   // set when this program stops or kills the relay
	done     chan struct{} // closed when the process has ended
}

// startRelay starts a relay that writes its log to a file in dir. If the relay ends by itself, died is called.
func startRelay(program, dir, name, httpAddr string, settings []string, died func(*relay)) (*relay, error) {
	r := &relay{name: name, cmd: exec.Command(program, "run"), httpAddr: httpAddr, done: make(chan struct{})}
	log, err := os.Create(filepath.Join(dir, name+".log"))
	if err != nil {
		return nil, fmt.Errorf("creating the relay's log: %w", err)
	}
	defer func() { _ = log.Close() }() // the child process has its own copy
	r.cmd.Stdout, r.cmd.Stderr = log, log
	r.cmd.Env = append([]string{"OUTBOX_HTTP_ADDR=" + httpAddr}, settings...)
	r.cmd.SysProcAttr = child.Attributes()

	started := make(chan error)
	go func() {
		runtime.LockOSThread() // because the kernel kills the child when this thread ends (PR_SET_PDEATHSIG, see prctl(2))
		defer runtime.UnlockOSThread()
		defer close(r.done)
		err := r.cmd.Start()
		started <- err
		if err != nil {
			return
		}
		_ = r.cmd.Wait()
		if !r.ending.Load() {
			died(r)
		}
	}()
	if err := <-started; err != nil {
		return nil, fmt.Errorf("starting %s run: %w", program, err)
	}
	return r, nil
}

// signal sends a signal. It ignores errors, because the process may have ended.
func (r *relay) signal(s syscall.Signal) { _ = r.cmd.Process.Signal(s) }

func (r *relay) kill() {
	r.ending.Store(true)
	r.signal(syscall.SIGKILL)
	<-r.done
}

// stop ends the relay with SIGTERM. It returns an error if that takes longer than limit, or if the exit code is not 0.
func (r *relay) stop(limit time.Duration) error {
	r.ending.Store(true)
	r.signal(syscall.SIGTERM)
	select {
	case <-r.done:
	case <-time.After(limit):
		r.signal(syscall.SIGQUIT) // so that the relay writes the stacks of its goroutines to its log
		select {
		case <-r.done:
		case <-time.After(5 * time.Second):
			r.kill()
		}
		return fmt.Errorf("%s had not ended %s after SIGTERM", r.name, limit)
	}
	if code := r.cmd.ProcessState.ExitCode(); code != 0 {
		return fmt.Errorf("%s ended with %s after SIGTERM", r.name, r.cmd.ProcessState)
	}
	return nil
}

// get sends a request to the relay's HTTP server, and calls read with the body. A status other than 200 is an error.
func (r *relay) get(path string, read func(*bufio.Scanner)) error {
	client := http.Client{Timeout: 30 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}
	response, err := client.Get("http://" + r.httpAddr + path)
	if err != nil {
		return err
	}
	defer func() { _ = response.Body.Close() }()
	lines := bufio.NewScanner(response.Body)
	read(lines)
	if response.StatusCode != http.StatusOK {
		return errors.New(response.Status)
	}
	return lines.Err()
}

// ready reports whether the relay can publish the events of all its outboxes, and their listeners are connected.
func (r *relay) ready(outboxes int) bool {
	ready, _ := r.metric("outbox_ready")
	listening, _ := r.metric("outbox_listener_connected")
	return int(ready) == outboxes && int(listening) == outboxes && r.get("/readyz", func(*bufio.Scanner) {}) == nil
}

// countOwned returns the number of outboxes that the relay owns, or 0 if it does not answer.
func (r *relay) countOwned() int {
	owned, _ := r.metric("outbox_owner")
	return int(owned)
}

// metric returns the sum of all series of a metric, except the one for the pattern itself.
func (r *relay) metric(name string) (value float64, err error) {
	err = r.get("/metrics", func(lines *bufio.Scanner) {
		for lines.Scan() {
			if line := lines.Text(); strings.HasPrefix(line, name+" ") || strings.HasPrefix(line, name+"{") && !strings.Contains(line, "*") {
				v, _ := strconv.ParseFloat(line[strings.LastIndex(line, " ")+1:], 64)
				value += v
			}
		}
	})
	if err != nil {
		return 0, fmt.Errorf("asking %s for %s: %w", r.name, name, err)
	}
	return value, nil
}
