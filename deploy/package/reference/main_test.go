package main

import (
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"testing"

	"github.com/alecthomas/kong"

	"github.com/outbox-relay/outbox-relay/internal/config"
	"github.com/outbox-relay/outbox-relay/internal/operations/command"
)

// TestExampleConfig removes the "#" before each setting of the example config, and expects that the relay accepts the file, and that the
// settings are the same as without the file.
func TestExampleConfig(t *testing.T) {
	text, err := exampleConfig()
	if err != nil {
		t.Fatal(err)
	}
	// The files with the URLs do not exist here.
	text = regexp.MustCompile(`(?m)^.*: /etc/outbox-relay/.*\n`).ReplaceAll(text, nil)
	text = regexp.MustCompile(`(?m)^#([a-z-]+: )`).ReplaceAll(text, []byte("$1"))
	path := filepath.Join(t.TempDir(), "config.yaml")
	if err := os.WriteFile(path, text, 0o600); err != nil {
		t.Fatal(err)
	}
	got, want := parseRun(t, "--config", path), parseRun(t)
	want.File.Config = path
	got.Configs, want.Configs = nil, nil // they follow from the other fields, and contain functions
	if !reflect.DeepEqual(got, want) {
		t.Errorf("with the file the settings are\n%+v\nwithout it\n%+v", got, want)
	}
}

// parseRun returns the settings of the run command.
func parseRun(t *testing.T, args ...string) config.Settings {
	t.Helper()
	var cli command.CLI
	settings := config.NewLoader(func(string) (string, bool) { return "", false })
	k, err := settings.Parser(&cli, kong.Name("outbox-relay"))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := k.Parse(append([]string{"run"}, args...)); err != nil {
		t.Fatal(err)
	}
	if err := settings.Err(); err != nil {
		t.Fatal(err)
	}
	return cli.Run.Settings
}

func TestReferencePagesAreUpToDate(t *testing.T) {
	for path, content := range pages {
		want, err := content()
		if err != nil {
			t.Fatal(err)
		}
		got, err := os.ReadFile(filepath.Join("../../..", path))
		if err != nil {
			t.Fatal(err)
		}
		if string(got) != string(want) {
			t.Errorf("%s differs from the source: run `make reference`", path)
		}
	}
}
