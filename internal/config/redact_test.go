package config

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/outbox-relay/outbox-relay/internal/connection"
)

const secret = "Tr0ub4dor"

// No error contains the password, whatever is wrong with the text around it.
func FuzzPassword(f *testing.F) {
	f.Add("postgres://user:", "", "@host/db")
	f.Add("amqp://user:", "/?#@", "@host:port/%zz")
	f.Add("amqps://user:%", "%", "")
	f.Add("host=h password='", `\'`, "' x=y")
	f.Add("//:", "@", "")
	f.Add("postgres://h/db?password=", "&", "&sslmode=maybe")
	f.Add("\"postgres://user:", "", "@host/db?sslmode=disable\"")
	f.Add("jdbc:postgresql://h/db?user=me&password=", "", "")
	f.Fuzz(func(t *testing.T, before, within, after string) {
		// The text must mark the password as one: by a user and a colon before it and an @ after it, or by a key.
		isURL := strings.HasSuffix(before, ":") && strings.Contains(after, "@")
		if !isURL && !strings.HasSuffix(before, "password=") || strings.ContainsAny(before+within+after, "\x00") {
			t.Skip()
		}
		text := before + within + secret + after
		if got := connection.Redact(text); strings.Contains(got, secret) {
			t.Errorf("Redact(%q) = %q", text, got)
		}
		env := map[string]string{"DATABASE_URL": text, "OUTBOX_LISTEN_URL": text, "AMQP_URL": text, "OUTBOX_SCHEMA": text}
		if _, err := parse(t, env, "--http-addr="+text); err != nil && strings.Contains(err.Error(), secret) {
			t.Errorf("%q: %v", text, err)
		}
	})
}

// Any file is either read or refused without a panic, and errors do not contain passwords.
func FuzzFile(f *testing.F) {
	f.Add([]byte("scan-interval: 5s\n"))
	f.Add([]byte("amqp-url: [amqp://a, &x amqp://b, *x]\nlease: {a: [b]}\n? [k]\n: v\n<<: *x\n"))
	f.Add([]byte("database-url: 'postgres://user:" + secret + "@host:x/db'\n"))
	f.Add([]byte("database-url: |\n  host=h password=" + secret + "\n---\n...\n"))
	f.Add([]byte("schema: !!binary aGVsbG8=\nbatch-size: 1_000\n\tlease: 1m"))
	path := filepath.Join(f.TempDir(), "outbox.yaml")
	f.Fuzz(func(t *testing.T, text []byte) {
		read := func(text []byte) error {
			if err := os.WriteFile(path, text, 0o600); err != nil {
				t.Fatal(err)
			}
			_, err := parse(t, nil, "--config="+path)
			return err
		}
		_ = read(text) // it may be right or wrong, but must not panic
		wrong := "listen-url: postgres://user:" + secret + "@host:x/db\n"
		err := read(append([]byte(wrong), text...))
		if err == nil {
			t.Error("a wrong URL is accepted")
		} else if !strings.Contains(string(text), secret) && strings.Contains(err.Error(), secret) {
			t.Error(err)
		}
	})
}
