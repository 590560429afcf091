package config

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// The file with a URL is read again for each connection, and so is the password file that the URL names.
func TestURLFiles(t *testing.T) {
	dir := t.TempDir()
	write := func(name, text string) string {
		t.Helper()
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	passwords := write("pgpass", "*:*:*:*:first\n")
	database := write("database", "postgres://ann@one/shop?passfile="+passwords+"\n")
	broker := write("broker", "amqp://ann:first@one,amqp://two\n")
	s, err := parse(t, map[string]string{"DATABASE_URL_FILE": database, "AMQP_URL_FILE": broker, "DATABASE_URL": "", "AMQP_URL": ""})
	if err != nil {
		t.Fatal(err)
	}
	c, err := s.source().PoolConfig()
	if err != nil {
		t.Fatal(err)
	}
	want := func(host, user, password string) {
		t.Helper()
		next := c.ConnConfig.Copy()
		if err := c.BeforeConnect(t.Context(), next); err != nil {
			t.Fatal(err)
		}
		if next.Host != host || next.User != user || next.Password != password {
			t.Errorf("%s:%s@%s, want %s:%s@%s", next.User, next.Password, next.Host, user, password, host)
		}
	}
	want("one", "ann", "first")
	write("pgpass", "*:*:*:*:second\n")
	want("one", "ann", "second")
	write("database", "postgres://bob:third@two/shop")
	want("two", "bob", "third")
	write("database", "")
	if err := c.BeforeConnect(t.Context(), c.ConnConfig.Copy()); err == nil || !strings.Contains(err.Error(), database+" is empty") {
		t.Errorf("an empty file: %v", err)
	}

	if urls, err := s.Configs[0].ReadAMQPURLs(); err != nil || len(urls) != 2 || urls[0] != "amqp://ann:first@one" {
		t.Errorf("%q, %v", urls, err)
	}
	write("broker", "amqp://ann:second@one")
	if urls, err := s.Configs[0].ReadAMQPURLs(); err != nil || len(urls) != 1 || urls[0] != "amqp://ann:second@one" {
		t.Errorf("%q, %v", urls, err)
	}
}

func TestWrongURLFiles(t *testing.T) {
	wrong := writeFile(t, "http://ann:s3cret@one")
	for flag, url := range map[string]string{"database-url": "postgres://a", "listen-url": "postgres://a", "amqp-url": "amqp://a"} {
		for _, test := range []struct {
			flags []string
			want  string
		}{
			{[]string{"--" + flag + "-file=/nonexistent"}, "can't be read"},
			{[]string{"--" + flag + "-file=" + wrong}, `-file (`},
			{[]string{"--" + flag + "-file=" + wrong, "--" + flag + "=" + url}, "must not be set together with"},
		} {
			_, err := parse(t, nil, test.flags...)
			if err == nil || !strings.Contains(err.Error(), test.want) || strings.Contains(err.Error(), "s3cret") {
				t.Errorf("%s: got %v, want %q", test.flags, err, test.want)
			}
		}
	}
}

// Somebody gives a setting for a file the secret itself. The test covers each such setting, and each place where it can stand.
func TestSecretInPlaceOfAFileIsNotShown(t *testing.T) {
	t.Parallel()
	const token = "0123456789abcdef-s3cret"
	existing := writeFile(t, "")
	for flag := range flagsByName() {
		if !strings.HasSuffix(flag, "-file") {
			continue
		}
		var others []string // without these the file would not be read
		switch flag {
		case "amqp-ca-file":
			others = []string{"--amqp-url=amqps://h"}
		case "amqp-cert-file":
			others = []string{"--amqp-url=amqps://h", "--amqp-key-file=" + existing}
		case "amqp-key-file":
			others = []string{"--amqp-url=amqps://h", "--amqp-cert-file=" + existing}
		}
		for _, arg := range []string{
			"--" + flag + "=" + token,
			"--config=" + writeFile(t, flag+": "+token),
			"--config=" + writeFile(t, "outboxes: [{name: a, "+flag+": "+token+"}]"),
		} {
			if _, err := parse(t, nil, append(others, arg)...); err == nil || strings.Contains(err.Error(), token) {
				t.Errorf("%s in %s: %v", flag, arg, err)
			}
		}
	}
	for path, want := range map[string]string{
		existing:              existing,
		existing + "-missing": existing + "-missing", // its folder exists
		"/" + token:           "***",
		"base64/" + token:     "***",
	} {
		if _, err := parse(t, nil, "--api-token-file="+path); err == nil || !strings.Contains(err.Error(), `is "`+want+`"`) {
			t.Errorf("%s is not shown as %s: %v", path, want, err)
		}
	}
}
