package integration_test

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/stack"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// noScan puts the fallback scan beyond the end of the test: what a wake-up loses stays lost.
const noScan = "--scan-interval=1h"

// process is a run of the relay's binary.
type process struct {
	tb       testing.TB
	cmd      *exec.Cmd
	log      stacktest.Buffer // what it wrote
	pages    stacktest.Buffer // what its HTTP server answered
	httpAddr string
	ended    chan struct{} // closed when it has ended and log is complete
}

// relay starts `outbox-relay run` on the outbox. It is killed with the test.
func (o *outbox) relay(flags ...string) *process {
	o.tb.Helper()
	return o.relayLoggingTo(nil, flags...)
}

// relayLoggingTo is relay with its log in a file; nil: in the process's field log.
func (o *outbox) relayLoggingTo(log *os.File, flags ...string) *process {
	o.tb.Helper()
	port, err := stack.FreePort()
	if err != nil {
		o.tb.Fatal(err)
	}
	addr := "127.0.0.1:" + strconv.Itoa(port)
	p := o.startLoggingTo(log, append(append([]string{"run"}, o.flags()...),
		append([]string{"--http-addr=" + addr, "--log-level=debug", "--log-format=json"}, flags...)...)...)
	p.httpAddr = addr
	return p
}

// via is the same outbox, with other ways to the servers for the relays that it starts.
func (o *outbox) via(databaseURL, amqpURL string) *outbox {
	other := *o
	other.databaseURL, other.listenURL, other.amqpURL = databaseURL, "", amqpURL
	return &other
}

// running is the same outbox with relays of another build.
func (o *outbox) running(v variant) *outbox {
	o.tb.Helper()
	other := *o
	var err error
	if other.binary, err = v(); err != nil {
		o.tb.Fatal(err)
	}
	return &other
}

// withVariables is the same outbox with these variables in the environment of its relays.
func (o *outbox) withVariables(variables ...string) *outbox {
	other := *o
	other.variables = variables
	return &other
}

// flags lead to the test's outbox and exchange.
func (o *outbox) flags() []string {
	return []string{"--schema=" + o.schema, "--exchange=" + o.exchange}
}

// start runs the binary with these arguments, and of the environment only the ways to the test's servers.
func (o *outbox) start(args ...string) *process {
	o.tb.Helper()
	return o.startLoggingTo(nil, args...)
}

// startLoggingTo is start for a process whose log goes to a file; nil: to the field log.
func (o *outbox) startLoggingTo(log *os.File, args ...string) *process {
	o.tb.Helper()
	p := &process{tb: o.tb, cmd: exec.Command(o.binary, args...), ended: make(chan struct{})}
	p.cmd.Env = append([]string{
		"DATABASE_URL=" + o.databaseURL, "OUTBOX_LISTEN_URL=" + o.listenURL, "AMQP_URL=" + o.amqpURL,
		"HOME=" + o.tb.TempDir(), "GORACE=atexit_sleep_ms=0", // else the race detector delays the exit
	}, o.variables...)
	p.cmd.Stdout, p.cmd.Stderr = &p.log, &p.log
	if log != nil {
		p.cmd.Stderr = log
	}
	if err := p.cmd.Start(); err != nil {
		o.tb.Fatal(err)
	}
	go func() {
		defer close(p.ended)
		_ = p.cmd.Wait() // exitCode tells
	}()
	o.tb.Cleanup(func() {
		p.tellAll()
		p.kill()
		p.keptSecret(o.databaseURL, o.listenURL, o.amqpURL)
		if strings.Contains(p.log.String(), "WARNING: DATA RACE") {
			o.tb.Error("the race detector found something in the relay")
		}
		if o.tb.Failed() {
			o.tb.Logf("the relay with pid %d said at last:\n%s", p.cmd.Process.Pid, tail(p.log.String(), 60))
			all := filepath.Join(o.tb.ArtifactDir(), fmt.Sprintf("relay-%d.log", p.cmd.Process.Pid)) // kept by go test -artifacts
			if err := os.WriteFile(all, []byte(p.log.String()), 0o600); err != nil {
				o.tb.Error(err)
			}
		}
	})
	return p
}

// ready waits until it can publish and, if it listens, hears.
func (p *process) ready() *process {
	p.tb.Helper()
	stacktest.Eventually(p.tb, "the relay ready", func() bool {
		p.alive()
		status, body := p.get("/readyz")
		return status == http.StatusOK && !strings.Contains(body, `"listener":"not`)
	})
	return p
}

func (p *process) alive() {
	p.tb.Helper()
	select {
	case <-p.ended:
		p.tb.Fatalf("the relay has ended with exit code %d", p.cmd.ProcessState.ExitCode())
	default:
	}
}

// get asks the relay's HTTP server; status 0: no answer.
func (p *process) get(path string) (status int, body string) {
	client := http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}
	response, err := client.Get("http://" + p.httpAddr + path)
	if err != nil {
		return 0, ""
	}
	defer func() { _ = response.Body.Close() }()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		return 0, ""
	}
	_, _ = p.pages.Write(text)
	return response.StatusCode, string(text)
}

// answer is like get, but asks again until there is an answer, which may take longer on a busy machine than get waits.
func (p *process) answer(path string) (status int, body string) {
	p.tb.Helper()
	stacktest.Eventually(p.tb, "an answer to "+path, func() bool {
		p.alive()
		status, body = p.get(path)
		return status != 0
	})
	return status, body
}

// metric gives the value of a series, named as /metrics shows it with its labels; without them, the sum of all with that name. It waits
// until the series is there, because /metrics lacks the series that need a query while the database is slow.
func (p *process) metric(series string) (sum float64) {
	p.tb.Helper()
	stacktest.Eventually(p.tb, "the series "+series, func() bool {
		_, body := p.answer("/metrics")
		found := false
		for line := range strings.Lines(body) {
			name, value, _ := strings.Cut(strings.TrimSpace(line), " ")
			if unlabeled, _, _ := strings.Cut(name, "{"); name != series && unlabeled != series {
				continue
			}
			n, err := strconv.ParseFloat(value, 64)
			if err != nil {
				p.tb.Fatal(err)
			}
			sum, found = sum+n, true
		}
		return found
	})
	return sum
}

func (p *process) signal(s os.Signal) {
	p.tb.Helper()
	if err := p.cmd.Process.Signal(s); err != nil && !errors.Is(err, os.ErrProcessDone) {
		p.tb.Fatal(err)
	}
	if s == syscall.SIGSTOP {
		stack.AwaitSuspended(p.cmd.Process.Pid)
	}
}

// kill ends it with SIGKILL.
func (p *process) kill() {
	p.tb.Helper()
	p.signal(os.Kill)
	<-p.ended
}

// stop ends it with SIGTERM, as an orchestrator does, and wants exit code 0.
func (p *process) stop() {
	p.tb.Helper()
	p.signal(syscall.SIGTERM)
	if code := p.exitCode(); code != 0 {
		p.tb.Errorf("exit code %d after SIGTERM, want 0", code)
	}
}

// exitCode waits for the end.
func (p *process) exitCode() int {
	p.tb.Helper()
	stacktest.Await(p.tb, p.ended, "the relay's end")
	return p.cmd.ProcessState.ExitCode()
}

// run starts the binary and gives its exit code and output.
func (o *outbox) run(args ...string) (int, string) {
	o.tb.Helper()
	p := o.start(args...)
	code := p.exitCode()
	return code, p.log.String()
}

// tail returns the last n lines of a log that are above debug level.
func tail(log string, n int) string {
	var lines []string
	scan := bufio.NewScanner(strings.NewReader(log))
	for scan.Scan() {
		if !strings.Contains(scan.Text(), `"level":"DEBUG"`) {
			lines = append(lines, scan.Text())
		}
	}
	if skipped := len(lines) - n; skipped > 0 {
		lines = append([]string{fmt.Sprintf("(%d lines)", skipped)}, lines[skipped:]...)
	}
	return strings.Join(lines, "\n")
}

// mustRun runs a command that has to succeed.
func (o *outbox) mustRun(args ...string) {
	o.tb.Helper()
	if code, said := o.run(args...); code != 0 {
		o.tb.Fatalf("%s: exit code %d and %s", args, code, said)
	}
}
