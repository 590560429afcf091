// Package child starts, stops, freezes and kills the child processes of the laboratory. It does not know what the processes do.
//
// The caller must stop or kill each process that it has started. If the caller itself is killed, Linux also kills the children
// (PR_SET_PDEATHSIG); on other systems they continue to run.
package child

import (
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/stack"
)

// stopTimeout is the time after which Stop kills the process. It is much longer than a relay's grace, because the machine may be busy.
const stopTimeout = grace + 30*time.Second

// Process is a child process. A goroutine waits for its end. Its methods may be called by any goroutine.
type Process struct {
	Name    string
	cmd     *exec.Cmd
	logfile string
	ending  atomic.Bool   // set by Stop and Kill
	done    chan struct{} // closed when the process has ended
}

// Start starts cmd. name describes the process in errors. The output of the process is appended to logfile, except standard output if
// cmd.Stdout is set. If the process ends by itself, died is called from another goroutine.
func Start(cmd *exec.Cmd, name, logfile string, died func(error)) (*Process, error) {
	log, err := os.OpenFile(logfile, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, fmt.Errorf("creating the log of %s: %w", name, err)
	}
	defer func() { _ = log.Close() }() // the child has its own copy
	if cmd.Stdout == nil {
		cmd.Stdout = log
	}
	cmd.Stderr = log
	cmd.SysProcAttr = attributes()
	p := &Process{Name: name, cmd: cmd, logfile: logfile, done: make(chan struct{})}

	started := make(chan error)
	go func() {
		runtime.LockOSThread() // because the kernel kills the child when this thread ends (PR_SET_PDEATHSIG, see prctl(2))
		defer runtime.UnlockOSThread()
		defer close(p.done)
		err := cmd.Start()
		started <- err
		if err != nil {
			return
		}
		_ = cmd.Wait()
		if !p.ending.Load() {
			died(p.failure("has ended"))
		}
	}()
	if err := <-started; err != nil {
		return nil, fmt.Errorf("starting %s: %w", name, err)
	}
	return p, nil
}

// Environment returns the environment of this process without the settings of the relay, and with the given settings. Settings are passed
// in the environment, because all users can read the arguments of a process, and URLs contain passwords.
func Environment(settings ...string) []string {
	env := slices.DeleteFunc(os.Environ(), func(setting string) bool {
		return strings.HasPrefix(setting, "OUTBOX_") || strings.HasPrefix(setting, "DATABASE_URL=") || strings.HasPrefix(setting, "AMQP_URL=")
	})
	return append(env, settings...)
}

// PID returns the process id, also after the process has ended.
func (p *Process) PID() int { return p.cmd.Process.Pid }

// Stop ends the process with SIGTERM, or after stopTimeout with SIGKILL. It returns an error if the exit code is not 0.
func (p *Process) Stop() error {
	p.ending.Store(true)
	select {
	case <-p.done:
		return nil // the process was killed, or died was called
	default:
	}
	_ = p.cmd.Process.Signal(syscall.SIGTERM) // an error means that the process has already ended
	select {
	case <-p.done:
	case <-time.After(stopTimeout):
		_ = p.cmd.Process.Signal(syscall.SIGQUIT) // so that it writes the stacks of its goroutines to its log
		time.Sleep(5 * time.Second)
		p.Kill()
		return p.failure(fmt.Sprintf("had not ended %s after SIGTERM", stopTimeout))
	}
	if !p.cmd.ProcessState.Success() {
		return p.failure("has not ended well")
	}
	return nil
}

// Kill ends the process with SIGKILL, and waits until it has ended.
func (p *Process) Kill() {
	p.ending.Store(true)
	_ = p.cmd.Process.Kill()
	<-p.done
}

// Freeze suspends the process with SIGSTOP, and waits until that has taken effect.
func (p *Process) Freeze() error {
	if err := p.signal(syscall.SIGSTOP); err != nil {
		return err
	}
	stack.AwaitSuspended(p.cmd.Process.Pid)
	return nil
}

// Thaw resumes the process after Freeze.
func (p *Process) Thaw() error { return p.signal(syscall.SIGCONT) }

func (p *Process) signal(sig syscall.Signal) error {
	if err := p.cmd.Process.Signal(sig); err != nil {
		return fmt.Errorf("sending %s to %s: %w", sig, p.Name, err)
	}
	return nil
}

// Log returns the lines of the process's log so far. If the log can't be read, the only line is the error.
func (p *Process) Log() []string {
	text, err := os.ReadFile(p.logfile)
	if err != nil {
		return []string{err.Error()}
	}
	return strings.Split(strings.TrimSpace(string(text)), "\n")
}

// failure returns an error that says what happened to the process, which has ended.
func (p *Process) failure(what string) error {
	return fmt.Errorf("%s %s, %s; its log ends so:\n%s", p.Name, what, p.cmd.ProcessState, p.tail())
}

// tail returns the end of the log.
func (p *Process) tail() string {
	lines := p.Log()
	return "  log | " + strings.Join(lines[max(0, len(lines)-15):], "\n  log | ")
}
