package integration_test

import (
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"strings"
	"testing"
)

// Tests listen only on loopback, so this one simulates a remote client with the header X-Forwarded-For.
func TestReadinessGivesNoReasonsToStrangers(t *testing.T) {
	t.Parallel()
	const token, reason = "the-token-of-viewers", "has no outbox"
	o := newEmptyOutbox(t, "tenant_*")
	o.exec("create schema tenant_a")
	relay := o.relay("--viewer-token=" + token)
	o.eventually("a local client gets the reason", func() bool {
		_, body := relay.answer("/readyz")
		return strings.Contains(body, reason)
	})
	for _, sent := range []string{"", "wrong", token} {
		request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+relay.httpAddr+"/readyz", nil)
		must(t, err)
		request.Header, request.Close = http.Header{"X-Forwarded-For": {"192.0.2.1"}, "Authorization": {"Bearer " + sent}}, true
		response, err := http.DefaultClient.Do(request)
		must(t, err)
		body, err := io.ReadAll(response.Body)
		must(t, err)
		must(t, response.Body.Close())
		if response.StatusCode != http.StatusServiceUnavailable || strings.Contains(string(body), "tenant_a") != (sent == token) {
			t.Errorf("with token %q: %d %s", sent, response.StatusCode, body)
		}
	}
}

// tellAll has a process that still lives say once more what it has to say.
func (p *process) tellAll() {
	select {
	case <-p.ended:
		return
	default:
	}
	if p.httpAddr != "" {
		for _, page := range []string{"/metrics", "/readyz", "/healthz"} {
			p.get(page)
		}
	}
	if title, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", p.cmd.Process.Pid)); err == nil {
		_, _ = p.pages.Write(title)
	}
}

// keptSecret wants no password of these URLs in anything that the process ever said. It is asked of every process of every
// test, at its end.
func (p *process) keptSecret(urls ...string) {
	p.tb.Helper()
	said := p.log.String() + p.pages.String()
	for _, raw := range urls {
		u, err := url.Parse(raw)
		if err != nil {
			p.tb.Error("a URL can't be read, so its password is not known")
			continue
		}
		password, _ := u.User.Password()
		if password == "" || password == u.User.Username() { // such as guest, which is no secret
			continue
		}
		if at := strings.Index(said, password); at >= 0 {
			p.tb.Errorf("the relay has shown a password: …%s…", said[max(0, at-200):min(len(said), at+100)])
		}
	}
}
