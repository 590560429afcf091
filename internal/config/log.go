package config

import (
	"io"
	"log/slog"
	"os"

	"github.com/lmittmann/tint"
	"golang.org/x/term"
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
		return slog.NewJSONHandler(w, &slog.HandlerOptions{Level: slog.LevelDebug, ReplaceAttr: formatDuration})
	}
	return tint.NewTextHandler(w, &tint.Options{
		Level:       slog.LevelDebug,
		NoColor:     noColor || !onTerminal,
		TimeFormat:  "15:04:05.000",
		ReplaceAttr: colorError,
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

// colorError makes an attribute red if its value is an error.
func colorError(_ []string, a slog.Attr) slog.Attr {
	if _, ok := a.Value.Any().(error); ok {
		const brightRed = 9
		return tint.Attr(brightRed, a)
	}
	return a
}
