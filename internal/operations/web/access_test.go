package web_test

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/operations/web"
)

func TestSignIn(t *testing.T) {
	t.Parallel()
	p := newTestPage(t)
	b := p.open("", nil)
	b.want(200, "<h1>Sign in</h1>")
	b.signIn("wrong-token-of-some-length")
	b.want(403, "This token is wrong")
	b.get("events?status=DEAD")
	b.want(200, `name="next" value="events?status=DEAD"`)
	b.post("sign-in", url.Values{"token": {viewerToken}, "next": {"events?status=DEAD"}})
	b.want(200, "viewer")
	if !strings.HasSuffix(b.url.String(), "/ui/events?status=DEAD") {
		t.Errorf("after the sign-in the browser is at %s", b.url)
	}
	b.post("sign-out", url.Values{"csrf": {"wrong"}})
	b.want(403, "earlier sign-in")
	b.get("./")
	b.post("sign-out", url.Values{})
	b.want(200, "<h1>Sign in</h1>")
	b.get("./")
	b.want(200, "<h1>Sign in</h1>")

	for _, next := range []string{
		"//attacker.example/", "https://attacker.example/", `\\attacker.example`, "/\\attacker.example", "../../x",
		"javascript:alert(1)", "events/../../x",
	} {
		b.post("sign-in", url.Values{"token": {operatorToken}, "next": {next}})
		b.want(200, "operator")
		if !strings.HasSuffix(b.url.String(), "/ui/") {
			t.Errorf("next=%s leads to %s", next, b.url)
		}
	}
	if !strings.Contains(b.log.String(), `msg="wrong token" at="operations page"`) {
		t.Errorf("the wrong token is not reported: %s", b.log.String())
	}
	if strings.Contains(b.log.String(), "token-of") {
		t.Errorf("a token is in the log: %s", b.log.String())
	}
}

// TestLargeForm checks that people without a token can't fill the relay's disk with uploads. In its form, the token comes after more than
// maxSignInSize bytes.
func TestLargeForm(t *testing.T) {
	t.Parallel()
	b := newTestPage(t).open("", nil)
	body := "--x\r\nContent-Disposition: form-data; name=file; filename=a\r\n\r\n" + strings.Repeat("a", 1<<20) +
		"\r\n--x\r\nContent-Disposition: form-data; name=token\r\n\r\n" + operatorToken + "\r\n--x--\r\n"
	b.send(http.MethodPost, "sign-in", body, "Content-Type", "multipart/form-data; boundary=x")
	b.want(403, "This token is wrong")
}

func TestCookie(t *testing.T) {
	t.Parallel()
	p := newTestPage(t)
	b := p.open("/team/outbox", nil) // behind a proxy that serves the page below a path
	b.client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	b.post("sign-in", url.Values{"token": {operatorToken}}, "X-Forwarded-Proto", "https")
	cookie := b.header.Get("Set-Cookie")
	for _, part := range []string{"HttpOnly", "SameSite=Strict", "Secure", "Max-Age=43200"} {
		if !strings.Contains(cookie, part) {
			t.Errorf("the cookie lacks %s: %s", part, cookie)
		}
	}
	b.post("sign-in", url.Values{"token": {operatorToken}})
	b.client.CheckRedirect = nil
	b.get("./")
	b.want(200, "operator", `href="./static/style.css"`)
	if !strings.HasSuffix(b.url.Path, "/team/outbox/ui/") {
		t.Errorf("the page is at %s", b.url)
	}
	outside := *b.url
	outside.Path = "/team/other"
	if cookies := b.client.Jar.Cookies(&outside); len(cookies) > 0 {
		t.Errorf("the cookie is sent to other paths: %v", cookies)
	}

	value := b.client.Jar.Cookies(b.url)[0].Value
	if strings.Contains(value, operatorToken) {
		t.Error("the cookie contains the token")
	}
	// forge returns an operator's cookie in the format of package securecookie, with the content of the real one.
	forge := func(token string, age time.Duration) string {
		decoded, _ := base64.URLEncoding.DecodeString(value)
		signed := fmt.Sprintf("%d|%s", time.Now().Add(-age).Unix(), strings.Split(string(decoded), "|")[1])
		mac := hmac.New(sha256.New, []byte(token))
		mac.Write([]byte("operator|" + signed))
		return base64.URLEncoding.EncodeToString(mac.Sum([]byte(signed + "|")))
	}
	for name, test := range map[string]struct {
		value  string
		change func(*web.Options)
		valid  bool
	}{
		"another relay with the same tokens": {value, nil, true},
		"another token":                      {value, func(o *web.Options) { o.OperatorToken += "x" }, false},
		"11 hours old":                       {forge(operatorToken, 11*time.Hour), nil, true},
		"13 hours old":                       {forge(operatorToken, 13*time.Hour), nil, false},
		"signed by a viewer":                 {forge(viewerToken, 0), nil, false},
		"role without a token":               {forge("", 0), func(o *web.Options) { o.OperatorToken = "" }, false},
		"changed":                            {"A" + value[1:], nil, false},
		"empty":                              {"", nil, false},
		"dots":                               {"...", nil, false},
	} {
		other := p.open("", test.change)
		other.get("./", "Cookie", "outbox-relay-session="+value)
		other.get("./", "Cookie", "outbox-relay-session="+test.value)
		if isIn := !strings.Contains(other.text, "<h1>Sign in</h1>"); isIn != test.valid {
			t.Errorf("%s: signed in is %v", name, isIn)
		}
	}
}

func TestWithoutToken(t *testing.T) {
	t.Parallel()
	p := newTestPage(t)
	noTokens := func(o *web.Options) { o.OperatorToken, o.ViewerToken = "", "" }
	local := p.open("", noTokens)
	local.want(200, "All is well", "start the relay with --api-token")
	local.get("./", "Host", "attacker.example")
	local.want(421, "names this machine")
	local.get("./", "X-Forwarded-For", "192.0.2.1")
	local.want(200, "Set a token first")

	public := p.open("", func(o *web.Options) { noTokens(o); o.Loopback = false })
	public.want(200, "Set a token first", "OUTBOX_API_TOKEN")
	public.get("events")
	public.want(200, "Set a token first")
	public.post("sign-in", url.Values{"token": {""}})
	public.want(403, "Set a token first")
}

func TestCrossSite(t *testing.T) {
	t.Parallel()
	b := newTestPage(t).open("", nil)
	for _, headers := range [][]string{
		{"Origin", "https://attacker.example"}, {"Origin", "null"}, {"Sec-Fetch-Site", "cross-site"}, {"Sec-Fetch-Site", "same-site"},
	} {
		b.post("sign-in", url.Values{"token": {operatorToken}}, headers...)
		b.want(403, "Another site has sent this request")
	}
	b.post("sign-in", url.Values{"token": {operatorToken}}, "Origin", "http://"+b.url.Host, "Sec-Fetch-Site", "same-origin")
	b.want(200, "operator")
	for name, value := range map[string]string{
		"X-Content-Type-Options": "nosniff", "Referrer-Policy": "same-origin", "Cache-Control": "no-store",
		"Content-Security-Policy": "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; connect-src 'self'; " +
			"form-action 'self'; frame-ancestors 'none'; base-uri 'none'",
	} {
		if got := b.header.Get(name); got != value {
			t.Errorf("%s: %q", name, got)
		}
	}
	b.get("static/style.css")
	b.want(200, "prefers-color-scheme")
	b.get("../nothing")
	b.want(404, "There is no such page")
}
