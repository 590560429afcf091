package consumer_test

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// process is one run of the consumer's command. One goroutine waits for its end.
type process struct {
	number                     int // the processes of a check are numbered from 1
	databaseProxy, brokerProxy *stacktest.Proxy

	cmd        *exec.Cmd
	output     stacktest.Buffer
	isSignaled bool          // whether the test has told it to end
	ended      chan struct{} // closed when the process has ended and its output is complete
}

// start starts a process, and waits until it has subscribed to the queue billing. So the first process is the active one.
// settings are environment variables, as in WORKERS=1.
func (e *env) start(settings ...string) *process {
	e.t.Helper()
	return e.startOn("billing", settings...)
}

// startOn is like start, for any queue.
func (e *env) startOn(queue string, settings ...string) *process {
	e.t.Helper()
	if e.broker == nil {
		e.useVhost(stacktest.NewVhost(e.t))
	}
	p := e.launch(settings...)
	e.subscribers[queue] = append(slices.DeleteFunc(e.subscribers[queue], (*process).hasEnded), p)
	e.await("the consumer to declare the queue "+queue+", and to consume from it", func() bool {
		return e.countConsumers(queue) >= len(e.subscribers[queue])
	})
	if e.deadLetterQueue == nil {
		_, e.deadLetterQueue = e.subscribe("billing.dead")
	}
	return p
}

// launch starts a process that is killed at the end of the check. It does not wait for a subscription.
func (e *env) launch(settings ...string) *process {
	e.t.Helper()
	// With exec the consumer replaces the shell, so the exit code is its own. With env the command may begin with NAME=value.
	cmd := exec.CommandContext(e.suite.ctx, "sh", "-c", "exec env "+e.command)
	p := &process{
		number:        len(e.processes) + 1,
		databaseProxy: stacktest.NewProxy(e.t, e.loginURL),
		brokerProxy:   stacktest.NewProxy(e.t, e.amqpURL),
		cmd:           cmd,
		ended:         make(chan struct{}),
	}
	cmd.Dir = e.suite.dir
	cmd.Env = slices.Concat(cmd.Environ(), []string{
		"DATABASE_URL=" + p.databaseProxy.URL,
		"AMQP_URL=" + p.brokerProxy.URL,
		fmt.Sprintf("PAYMENTS_URL=%s/%d", e.payments.url, p.number),
	}, settings)
	cmd.Stdout = &p.output
	cmd.Stderr = &p.output
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // so that SIGKILL reaches its children, too
	cmd.WaitDelay = time.Second                           // a child may keep the output open
	must(e.t, cmd.Start())
	go func() {
		defer close(p.ended)
		_ = cmd.Wait()                                      // ProcessState has the result
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // usually no child is left
	}()
	e.t.Cleanup(func() {
		p.kill()
		if e.t.Failed() {
			p.logOutput(e.t)
		}
	})
	e.processes = append(e.processes, p)
	return p
}

// signal sends a signal to the process, but not to its children, as a service manager does. It does nothing if the
// process has ended.
func (p *process) signal(s os.Signal) {
	p.isSignaled = true
	_ = p.cmd.Process.Signal(s)
}

// kill ends the process and its children with SIGKILL, and waits for that.
func (p *process) kill() {
	p.isSignaled = true
	if !p.hasEnded() {
		_ = syscall.Kill(-p.cmd.Process.Pid, syscall.SIGKILL)
	}
	<-p.ended
}

func (p *process) hasEnded() bool {
	select {
	case <-p.ended:
		return true
	default:
		return false
	}
}

// awaitStop waits until a process has ended after SIGTERM, and checks its exit code.
func (e *env) awaitStop(p *process) {
	e.t.Helper()
	e.await("the consumer to end after SIGTERM", p.hasEnded)
	if state := p.cmd.ProcessState; !state.Success() {
		e.t.Errorf("After SIGTERM the consumer ended with %q. It has to end with exit code 0.", state)
	}
}

// hasLogged reports whether the output contains words, in any case.
func (p *process) hasLogged(words string) bool {
	return strings.Contains(strings.ToLower(p.output.String()), strings.ToLower(words))
}

// logOutput logs the last lines that the process has written.
func (p *process) logOutput(t *testing.T) {
	const maxLines = 30
	output := strings.TrimSpace(p.output.String())
	if output == "" {
		t.Logf("Process %d wrote nothing.", p.number)
		return
	}
	lines := strings.Split(output, "\n")
	t.Logf("The last output of process %d:\n%s", p.number, strings.Join(lines[max(0, len(lines)-maxLines):], "\n"))
}
