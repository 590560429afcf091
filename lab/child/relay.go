package child

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
	"strconv"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/stack"
)

const (
	readyTimeout = 60 * time.Second
	// grace is the relay's --grace.
	grace = 5 * time.Second
)

// Relay is a process of `outbox-relay run`.
type Relay struct {
	*Process
	URL string // of the relay's HTTP server
}

// StartRelay starts a relay that writes its log to a file in dir. settings are environment variables. If the relay ends by itself, died is
// called.
func StartRelay(program, dir string, died func(error), settings ...string) (*Relay, error) {
	port, err := stack.FreePort()
	if err != nil {
		return nil, err
	}
	addr := "127.0.0.1:" + strconv.Itoa(port)
	cmd := exec.Command(program, "run")
	settings = append(settings, "OUTBOX_HTTP_ADDR="+addr, "OUTBOX_GRACE="+grace.String(), "OUTBOX_LOG_FORMAT=text")
	cmd.Env = Environment(settings...)
	p, err := Start(cmd, "outbox-relay run", filepath.Join(dir, fmt.Sprintf("relay-%d.log", port)), died)
	if err != nil {
		return nil, err
	}
	return &Relay{Process: p, URL: "http://" + addr}, nil
}

// WaitUntilReady waits until the relay is connected to both servers, and its listener works or is off.
func (r *Relay) WaitUntilReady(ctx context.Context) error {
	deadline := time.Now().Add(readyTimeout)
	for {
		var state struct{ Listener string }
		ready, err := r.Get(ctx, "/readyz")
		if err == nil {
			err = json.NewDecoder(ready.Body).Decode(&state)
			_ = ready.Body.Close()
			if err == nil && ready.StatusCode == http.StatusOK && (state.Listener == "ok" || state.Listener == "off") {
				return nil
			}
		}
		if time.Now().After(deadline) {
			return r.Failure(fmt.Sprintf("is not ready after %s", readyTimeout))
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(20 * time.Millisecond):
		}
	}
}

// Get sends a request to the relay's HTTP server. The caller closes the body of the response.
func (r *Relay) Get(ctx context.Context, path string) (*http.Response, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, r.URL+path, nil)
	if err != nil {
		return nil, err
	}
	client := http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}
	response, err := client.Do(request)
	if err != nil && ctx.Err() != nil {
		err = errors.Join(ctx.Err(), err)
	}
	return response, err
}
