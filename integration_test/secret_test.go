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

func TestStrangersGetNeitherReasonsNorProfiles(t *testing.T) {
	t.Parallel()
	const token, reason = "the-token-of-viewers", "has no outbox"
	o := newEmptyOutbox(t, "tenant_*")
	o.exec("create schema tenant_a")
	relay := o.relay("--viewer-token="+token, "--pprof")
	o.eventually("a local client gets the reason", func() bool {
		_, body := relay.answer("/readyz")
		return strings.Contains(body, reason)
	})
	for _, sent := range []string{"", "wrong", token} {
		status, body := relay.getAsStranger("/readyz", sent)
		if status != http.StatusServiceUnavailable || strings.Contains(body, "tenant_a") != (sent == token) {
			t.Errorf("/readyz with token %q: %d %s", sent, status, body)
		}
		want := http.StatusUnauthorized
		if sent == token {
			want = http.StatusOK
		}
		for _, path := range []string{"/debug/pprof/", "/debug/pprof/goroutine", "/debug/pprof/symbol"} {
			if status, _ := relay.getAsStranger(path, sent); status != want {
				t.Errorf("%s with token %q: status %d, want %d", path, sent, status, want)
			}
		}
	}
	if status, _ := relay.answer("/debug/pprof/"); status != http.StatusUnauthorized {
		t.Errorf("a local client without a token gets the profiles: status %d", status)
	}
	o.eventually("the wrong tokens are logged", func() bool {
		return strings.Contains(relay.log.String(), `"at":"/readyz"`) && strings.Contains(relay.log.String(), `"at":"profiles"`)
	})
}

// getAsStranger sends a request with a token. Tests listen only on loopback, so it simulates a remote client with the header X-Forwarded-For.
func (p *process) getAsStranger(path, token string) (status int, body string) {
	p.tb.Helper()
	request, err := http.NewRequestWithContext(p.tb.Context(), http.MethodGet, "http://"+p.httpAddr+path, nil)
	must(p.tb, err)
	request.Header = http.Header{"X-Forwarded-For": {"192.0.2.1"}, "Authorization": {"Bearer " + token}}
	request.Close = true
	response, err := http.DefaultClient.Do(request)
	must(p.tb, err)
	text, err := io.ReadAll(response.Body)
	must(p.tb, err)
	must(p.tb, response.Body.Close())
	return response.StatusCode, string(text)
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
