package consumer_test

import (
	"os"
	"os/exec"
	"strings"
	"syscall"
	"time"
)

// process is one run of the consumer's command. One goroutine waits for its end.
type process struct {
	cmd   *exec.Cmd
	ended chan struct{} // closed when the process has ended and its output is complete
}

// startConsumer starts the command. The previous process must have ended.
func (e *env) startConsumer() {
	e.t.Helper()
	// With exec the consumer replaces the shell, so the exit code is its own. With env the command may begin with NAME=value.
	cmd := exec.CommandContext(e.ctx, "sh", "-c", "exec env "+e.command)
	cmd.Dir = e.dir
	cmd.Env = append(cmd.Environ(), "DATABASE_URL="+e.databaseProxy.URL, "AMQP_URL="+e.brokerProxy.URL)
	cmd.Stdout = &e.output
	cmd.Stderr = &e.output
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // so that SIGKILL reaches its children, too
	cmd.WaitDelay = time.Second                           // a child may keep the output open
	must(e.t, cmd.Start())
	p := &process{cmd: cmd, ended: make(chan struct{})}
	go func() {
		defer close(p.ended)
		_ = cmd.Wait()                                      // ProcessState has the result
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // usually no child is left
	}()
	e.consumer = p
}

// signal sends a signal to the process, but not to its children, as a service manager does. It does nothing if the process has ended.
func (p *process) signal(s os.Signal) { _ = p.cmd.Process.Signal(s) }

// kill ends the process and its children with SIGKILL, and waits for that.
func (p *process) kill() {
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

// awaitExit waits until the consumer has ended after SIGTERM.
func (e *env) awaitExit() *os.ProcessState {
	e.t.Helper()
	select {
	case <-e.consumer.ended:
	case <-time.After(progressTimeout):
		e.t.Fatalf("The consumer still runs %s after SIGTERM.", progressTimeout)
	}
	return e.consumer.cmd.ProcessState
}

// logOutput logs the last lines that the consumer has written since its output had the length start.
func (e *env) logOutput(start int) {
	e.t.Helper()
	const maxLines = 30
	output := strings.TrimSpace(e.output.String()[start:])
	if output == "" {
		e.t.Log("The consumer wrote nothing during this check.")
		return
	}
	lines := strings.Split(output, "\n")
	e.t.Logf("The consumer's last output:\n%s", strings.Join(lines[max(0, len(lines)-maxLines):], "\n"))
}
