package child

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/stack"
	"github.com/outbox-relay/outbox-relay/lab/kit"
)

const (
	readyTimeout = 5 * time.Minute
	// grace is the relay's --grace.
	grace = 5 * time.Second
)

// Relay is a process of `outbox-relay run`.
type Relay struct {
	*Process
	URL string // of the relay's HTTP server
}

// StartRelay starts a relay that writes its log to the file name.log in dir. settings are environment variables. If the relay ends by itself,
// died is called.
func StartRelay(program, dir, name string, died func(error), settings ...string) (*Relay, error) {
	port, err := stack.FreePort()
	if err != nil {
		return nil, err
	}
	addr := "127.0.0.1:" + strconv.Itoa(port)
	cmd := exec.Command(program, "run")
	cmd.Env = append(Environment("OUTBOX_HTTP_ADDR="+addr, "OUTBOX_GRACE="+grace.String(), "OUTBOX_LOG_FORMAT=text"), settings...)
	p, err := Start(cmd, name, filepath.Join(dir, name+".log"), died)
	if err != nil {
		return nil, err
	}
	return &Relay{Process: p, URL: "http://" + addr}, nil
}

// WaitUntilReady waits until the relay can publish the events of so many outboxes, and their listeners are connected.
func (r *Relay) WaitUntilReady(ctx context.Context, outboxes int) error {
	isReady := func() bool {
		m, _ := r.Metrics()
		_, err := r.get("/readyz")
		return err == nil && m.Sum("outbox_ready") == outboxes && m.Sum("outbox_listener_connected") == outboxes
	}
	if !kit.WaitFor(ctx, readyTimeout, isReady) {
		return errors.Join(ctx.Err(), fmt.Errorf("%s is not ready; its log ends so:\n%s", r.Name, r.tail()))
	}
	return nil
}

// Metrics has the values of a relay's metrics, by name with labels.
type Metrics map[string]float64

// Metrics asks the relay for its metrics.
func (r *Relay) Metrics() (Metrics, error) {
	page, err := r.get("/metrics")
	if err != nil {
		return nil, fmt.Errorf("asking the relay at %s for its metrics: %w", r.URL, err)
	}
	m := Metrics{}
	for line := range strings.SplitSeq(page, "\n") {
		if i := strings.LastIndexByte(line, ' '); i > 0 && line[0] != '#' {
			m[line[:i]], _ = strconv.ParseFloat(line[i+1:], 64)
		}
	}
	return m, nil
}

// Sum returns the sum of all series of a metric, except those of a pattern of schemas itself.
func (m Metrics) Sum(name string) (sum int) {
	for series, value := range m {
		if series == name || strings.HasPrefix(series, name+"{") && !strings.Contains(series, "*") {
			sum += int(value)
		}
	}
	return sum
}

// get returns a page of the relay's HTTP server. A status other than 200 is an error.
func (r *Relay) get(path string) (string, error) {
	client := http.Client{Timeout: 30 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}
	response, err := client.Get(r.URL + path)
	if err != nil {
		return "", err
	}
	defer func() { _ = response.Body.Close() }()
	if response.StatusCode != http.StatusOK {
		return "", errors.New(response.Status)
	}
	page, err := io.ReadAll(response.Body)
	return string(page), err
}
