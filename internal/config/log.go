package config

import (
	"fmt"
	"io"
	"log/slog"
	"os"
	"strings"

	"github.com/lmittmann/tint"
	"golang.org/x/term"

	"github.com/outbox-relay/outbox-relay/internal/escape"
)

// Logger returns a logger that writes to w, and its levels, which can be changed later. With --log-format auto the format is text if w is a
// terminal, and otherwise one JSON object per line. Text on a terminal is colored unless noColor is set. Users turn colors off with the
// environment variable NO_COLOR (https://no-color.org).
func (g *Log) Logger(w io.Writer, noColor bool) (*slog.Logger, *Levels) {
	levels := new(Levels)
	levels.Set(g.LogLevel)
	return slog.New(levelHandler{Handler: g.handler(w, noColor), levels: levels}), levels
}

// handler returns a handler for the configured format that writes records of all levels.
func (g *Log) handler(w io.Writer, noColor bool) slog.Handler {
	onTerminal := isTerminal(w)
	if g.LogFormat == "json" || g.LogFormat != "text" && !onTerminal {
		options := &slog.HandlerOptions{Level: slog.LevelDebug, ReplaceAttr: formatDuration}
		return slog.NewJSONHandler(escape.Writer{Out: w}, options)
	}
	return newTextHandler(w, noColor || !onTerminal)
}

func newTextHandler(w io.Writer, noColor bool) slog.Handler {
	return tint.NewTextHandler(w, &tint.Options{
		Level:       slog.LevelDebug,
		NoColor:     noColor,
		TimeFormat:  "15:04:05.000",
		ReplaceAttr: formatForText,
	})
}

func isTerminal(w io.Writer) bool {
	if logWriter, ok := w.(*LogWriter); ok {
		w = logWriter.out
	}
	file, ok := w.(*os.File)
	return ok && term.IsTerminal(int(file.Fd()))
}

// formatDuration replaces a duration by text with a unit, such as "1.5s". Otherwise the JSON would contain nanoseconds.
func formatDuration(_ []string, a slog.Attr) slog.Attr {
	if a.Value.Kind() == slog.KindDuration {
		a.Value = slog.StringValue(a.Value.Duration().String())
	}
	return a
}

// formatForText escapes the control characters of a value, and makes the attribute red if the value is an error.
//
// tint quotes line breaks, but it keeps DEL, and also ESC, so that values can have colors. It even turns the four
// characters \x1b, which %q produces, into ESC.
func formatForText(_ []string, a slog.Attr) slog.Attr {
	_, isError := a.Value.Any().(error)
	text, escaped := a.Value.String(), new(strings.Builder)
	fmt.Fprint(escape.Writer{Out: escaped}, strings.ReplaceAll(text, `\x1b`, `\u001b`))
	if escaped.String() != text {
		a.Value = slog.StringValue(escaped.String())
	}
	if isError {
		const brightRed = 9
		return tint.Attr(brightRed, a)
	}
	return a
}
