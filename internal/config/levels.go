package config

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
)

// components are the parts of the program that can have their own log level. Their log lines contain the name with the key "component".
var components = []string{"relay", "listener", "publisher", "http", "tracing"}

// errInvalidLevel is the error for a value of --log-level that can't be parsed.
var errInvalidLevel = errors.New("must be debug, info, warn or error, or a list that also has levels of components, as in info,listener=debug")

// Levels contains the lowest level that is logged, for each component. [Levels.Set] can change the levels while loggers use them.
type Levels struct {
	current atomic.Pointer[map[string]slog.Level] // a result of parseLevels
}

// Set changes the levels to the value of --log-level. If the value is wrong, all levels become info.
func (l *Levels) Set(text string) {
	levels, _ := parseLevels(text)
	l.current.Store(&levels)
}

// parseLevels parses a list such as "info,listener=debug" into levels by component. The level of "" is that of all other lines.
func parseLevels(text string) (map[string]slog.Level, error) {
	levels := map[string]slog.Level{}
	for part := range strings.SplitSeq(text, ",") {
		component, levelName, hasComponent := strings.Cut(strings.TrimSpace(part), "=")
		if !hasComponent {
			component, levelName = "", component
		}
		level, ok := map[string]slog.Level{
			"debug": slog.LevelDebug, "info": slog.LevelInfo, "warn": slog.LevelWarn, "error": slog.LevelError,
		}[levelName]
		if _, isRepeated := levels[component]; !ok || isRepeated {
			return nil, errInvalidLevel
		}
		if hasComponent && !slices.Contains(components, component) {
			return nil, fmt.Errorf("has a level for %q; the components are %s", component, strings.Join(components, ", "))
		}
		levels[component] = level
	}
	return levels, nil
}

// levelHandler drops log records that are below the lowest level for the logger's component, and passes the others to Handler.
type levelHandler struct {
	slog.Handler // writes records of all levels

	levels    *Levels
	component string // the value of the logger's attribute "component"
}

// Enabled implements [slog.Handler].
func (h levelHandler) Enabled(_ context.Context, level slog.Level) bool {
	levels := *h.levels.current.Load()
	if lowest, ok := levels[h.component]; ok {
		return level >= lowest
	}
	return level >= levels[""] // info if there is none
}

// WithAttrs implements [slog.Handler].
func (h levelHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	if i := slices.IndexFunc(attrs, func(a slog.Attr) bool { return a.Key == "component" }); i >= 0 {
		h.component = attrs[i].Value.String()
	}
	h.Handler = h.Handler.WithAttrs(attrs)
	return h
}

// WithGroup implements [slog.Handler].
func (h levelHandler) WithGroup(name string) slog.Handler {
	h.Handler = h.Handler.WithGroup(name)
	return h
}
