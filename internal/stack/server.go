package stack

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"time"
)

const (
	startTimeout = 5 * time.Minute // how long a server may take to start; usually seconds, but minutes on a busy machine
	stopTimeout  = 2 * time.Minute // how long a server may take to shut down
)

var (
	errPortTaken  = errors.New("port already in use")
	errTooSlow    = errors.New("the server gave up, because the machine is too busy")
	errNotRunning = errors.New("not running")
)

// Server is a server process with its children. Tests of failures can stop, kill, freeze and restart it; it keeps its port and its data.
// Any goroutine may call its methods; they run one after another.
type Server struct {
	name           string
	newCommand     func() *exec.Cmd            // returns the command that starts the server; called for each start
	checkReady     func(context.Context) error // connects to the server once, and returns an error if that fails
	user           *syscall.Credential         // the user that the server runs as; nil for the caller
	shutdownSignal syscall.Signal              // requests an orderly shutdown
	orphanSignal   syscall.Signal              // the signal that Linux sends to the server when this process dies
	logFile        string

	mu      sync.Mutex
	proc    *process // nil when not running
	version string   // as reported to checkReady; only of PostgreSQL and RabbitMQ
}

// process is the main process of a running server.
type process struct {
	pid   int
	ended chan struct{} // closed when the process has ended
}

// PID returns the process id of the server's main process (postmaster or Erlang VM), or 0 if it is not running.
func (s *Server) PID() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.proc == nil {
		return 0
	}
	return s.proc.pid
}

// Start starts the server and returns when it accepts connections. If it does not, Start kills it and returns an error.
func (s *Server) Start(ctx context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.proc != nil {
		return fmt.Errorf("starting %s: already running", s.name)
	}
	var err error
	for range 3 {
		if err = s.startOnce(ctx); !errors.Is(err, errTooSlow) {
			return err
		}
	}
	return err
}

// startOnce tries once to start the server. The caller holds s.mu. If the server's log shows that the port was taken or that the machine
// was too slow, the error wraps errPortTaken or errTooSlow.
func (s *Server) startOnce(ctx context.Context) error {
	logStart := fileSize(s.logFile)
	proc, err := s.launch()
	if err != nil {
		return fmt.Errorf("starting %s: %w", s.name, err)
	}
	s.proc = proc
	if err := s.awaitReady(ctx, proc); err != nil {
		killErr := s.kill()
		log := lastLines(s.logFile, logStart)
		if strings.Contains(log, "already in use") || strings.Contains(log, "eaddrinuse") {
			err = fmt.Errorf("%w: %w", errPortTaken, err)
		}
		if strings.Contains(log, "file_ctrl_process_not_started") { // Erlang waits only five seconds for the process that writes the log
			err = fmt.Errorf("%w: %w", errTooSlow, err)
		}
		return errors.Join(fmt.Errorf("starting %s: %w; the end of its log:\n%s", s.name, err, log), killErr)
	}
	return nil
}

// firstStart starts the server for the first time, on a port that choosePort has chosen. If another process has taken the port before the
// server could, firstStart tries again with another port.
func (s *Server) firstStart(ctx context.Context, choosePort func() error) error {
	var err error
	for range 5 {
		if err = choosePort(); err != nil {
			return err
		}
		if err = s.Start(ctx); !errors.Is(err, errPortTaken) {
			return err
		}
	}
	return err
}

// awaitReady waits until the server accepts connections. It returns an error if the process ends first.
func (s *Server) awaitReady(ctx context.Context, proc *process) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for {
		err := s.checkReady(ctx)
		if err == nil {
			return nil
		}
		select {
		case <-proc.ended:
			return errors.New("it ended")
		case <-ctx.Done():
			return fmt.Errorf("%w; last attempt to connect: %w", ctx.Err(), err)
		case <-tick.C:
		}
	}
}

// launch starts the command in a process group of its own, so that Ctrl-C in a terminal does not end it. It starts the process from a
// locked thread, because Linux sends the signal for a dead parent as soon as the thread that forked has ended (prctl(2), PR_SET_PDEATHSIG).
func (s *Server) launch() (*process, error) {
	log, err := os.OpenFile(s.logFile, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, err
	}
	defer func() { _ = log.Close() }() // the child has its own copy of the file descriptor
	cmd := s.newCommand()
	cmd.Stdout, cmd.Stderr = log, log
	cmd.SysProcAttr = processAttributes(s.user, s.orphanSignal)

	proc := &process{ended: make(chan struct{})}
	started := make(chan error)
	go func() {
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		defer close(proc.ended)
		err := cmd.Start()
		if err == nil {
			proc.pid = cmd.Process.Pid
		}
		started <- err
		if err == nil {
			_ = cmd.Wait() // returns an error whenever the server was killed
		}
	}()
	return proc, <-started
}

// Stop shuts the server down in an orderly way, and waits until it has ended. PostgreSQL does a fast shutdown.
func (s *Server) Stop(ctx context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.proc == nil {
		return fmt.Errorf("stopping %s: %w", s.name, errNotRunning)
	}
	ctx, cancel := context.WithTimeout(ctx, stopTimeout)
	defer cancel()
	pids := processTree(s.proc.pid)
	_ = syscall.Kill(s.proc.pid, s.shutdownSignal) // an error means that the process has ended already
	select {
	case <-s.proc.ended:
	case <-ctx.Done():
		return fmt.Errorf("stopping %s: %w", s.name, ctx.Err())
	}
	s.proc = nil
	return s.awaitExit(pids)
}

// Kill ends the server and its children with SIGKILL and waits until they are gone. It does nothing when the server
// is not running.
func (s *Server) Kill() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.proc == nil {
		return nil
	}
	return s.kill()
}

// kill does the same as Kill. The server must be running, and the caller holds s.mu.
func (s *Server) kill() error {
	pids := suspendedTree(s.proc.pid)
	for _, pid := range pids {
		_ = syscall.Kill(pid, syscall.SIGKILL)
	}
	<-s.proc.ended
	s.proc = nil
	return s.awaitExit(pids)
}

// Freeze suspends the server and its children (SIGSTOP). Their connections stay open, but nobody answers.
func (s *Server) Freeze() error { return s.signal(syscall.SIGSTOP, suspendedTree) }

// Thaw resumes a frozen server.
func (s *Server) Thaw() error { return s.signal(syscall.SIGCONT, processTree) }

// signal sends a signal to the server and its children, whose process ids list returns.
func (s *Server) signal(sig syscall.Signal, list func(pid int) []int) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.proc == nil {
		return fmt.Errorf("sending %s to %s: %w", sig, s.name, errNotRunning)
	}
	for _, pid := range list(s.proc.pid) {
		if err := syscall.Kill(pid, sig); err != nil && !errors.Is(err, syscall.ESRCH) {
			return fmt.Errorf("sending %s to %s, process %d: %w", sig, s.name, pid, err)
		}
	}
	return nil
}

// suspendedTree suspends the process pid, so that it can't start more children, and returns its id and those of its descendants. Otherwise
// PostgreSQL could start a process for a new connection after the list was made. Such a process may outlive the server, because it may wait for
// a lock of a process that was killed, and PostgreSQL then refuses to start.
func suspendedTree(pid int) []int {
	_ = syscall.Kill(pid, syscall.SIGSTOP)
	AwaitSuspended(pid)
	return processTree(pid)
}

// AwaitSuspended waits until a process that was sent SIGSTOP is suspended or has ended. On a busy machine its threads can go on for many
// milliseconds after the signal.
func AwaitSuspended(pid int) {
	for isAlive(pid) && !isSuspended(pid) {
		time.Sleep(time.Millisecond)
	}
}

// awaitExit waits until the processes have ended. They end by themselves after the main process: PostgreSQL's backends notice that their
// parent has died, and RabbitMQ's port programs that their standard input was closed. It polls because only a parent can wait for a
// process.
func (s *Server) awaitExit(pids []int) error {
	deadline := time.Now().Add(stopTimeout)
	for _, pid := range pids {
		for isAlive(pid) {
			if time.Now().After(deadline) {
				return fmt.Errorf("process %d of %s is still there %s after its end", pid, s.name, stopTimeout)
			}
			time.Sleep(5 * time.Millisecond)
		}
	}
	return nil
}

// fileSize returns the size of a file in bytes, or 0 if it does not exist.
func fileSize(file string) int64 {
	info, err := os.Stat(file)
	if err != nil {
		return 0
	}
	return info.Size()
}

// lastLines returns the last 20 lines of a file. It ignores the first offset bytes.
func lastLines(file string, offset int64) string {
	text, err := os.ReadFile(file)
	if err != nil {
		return err.Error()
	}
	lines := strings.Split(strings.TrimSpace(string(text[min(offset, int64(len(text))):])), "\n")
	return strings.Join(lines[max(0, len(lines)-20):], "\n")
}
