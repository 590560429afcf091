package config

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"
	"unicode"
)

func TestLogger(t *testing.T) {
	var out bytes.Buffer
	log, _ := (&Log{LogLevel: "warn", LogFormat: "auto"}).Logger(&out, false)
	log.Info("too quiet to hear")
	log.Warn("late", "lag", 1500*time.Millisecond, "error", errors.New("broken"))
	var line map[string]any
	if err := json.Unmarshal(out.Bytes(), &line); err != nil {
		t.Fatalf("auto should be one JSON object where there is no terminal: %v\n%s", err, &out)
	}
	if line["level"] != "WARN" || line["msg"] != "late" || line["lag"] != "1.5s" || line["error"] != "broken" {
		t.Errorf("got %v", line)
	}

	out.Reset()
	log, _ = (&Log{LogLevel: "debug", LogFormat: "text"}).Logger(&out, false)
	log.Debug("late", "lag", 1500*time.Millisecond, "error", errors.New("broken"))
	if got := out.String(); !strings.Contains(got, "DBG late lag=1.5s error=broken") || strings.Contains(got, "\x1b") {
		t.Errorf("text without a terminal has no color: %q", got)
	}
}

func TestLogHasNoControlCharactersOfValues(t *testing.T) {
	var out bytes.Buffer
	ownColors := strings.NewReplacer("\x1b[0m", "", "\x1b[2m", "", "\x1b[22m", "", "\x1b[2;91m", "")
	for name, handler := range map[string]slog.Handler{
		"json": new(Log).handler(&out, false), "text": newTextHandler(&out, true), "color": newTextHandler(&out, false),
	} {
		for _, value := range []string{"\x1b]52;c;aGk=\a", "\x1b[2J", ` \x1b[2J`, "\u009b2J", "\x7f", "\r\n"} {
			out.Reset()
			slog.New(handler).With("with", value).Debug("message", "string", value, "list", []string{value},
				"error", errors.New(value), "quoted", fmt.Errorf("type %q", value), slog.Group("group", "key", value))
			line := ownColors.Replace(strings.TrimSuffix(out.String(), "\n"))
			if strings.ContainsFunc(line, unicode.IsControl) {
				t.Errorf("%s: %q", name, line)
			}
			var decoded struct{ String string }
			if name == "json" && (json.Unmarshal(out.Bytes(), &decoded) != nil || decoded.String != value) {
				t.Errorf("%q is not in %q", value, line)
			}
		}
	}
}
