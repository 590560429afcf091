package command

import (
	"context"
	"reflect"
	"strings"
	"sync/atomic"

	"github.com/outbox-relay/outbox-relay/internal/config"
	"github.com/outbox-relay/outbox-relay/relay"
)

// reloader reads the config file again when the relay receives SIGHUP, and applies the settings that can change while the relay runs.
// Flags and environment variables still override the file.
type reloader struct {
	current config.Settings // the settings that the relay uses now
	env     *Env
	relay   *relay.Relay
	problem atomic.Value // a string that says why the last reload was not applied; empty if it was
}

// run reloads the settings at each signal, until ctx is done.
func (r *reloader) run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-r.env.Hangups:
			r.reload()
		}
	}
}

// reload reads the settings again, applies the scan interval and the log level, and logs which other changes need a restart.
func (r *reloader) reload() {
	newSettings, err := r.env.ReloadSettings()
	if err != nil {
		text := strings.ReplaceAll(err.Error(), "\n", "; ")
		r.env.Log.Error("settings not changed, because the new settings are wrong", "error", text)
		r.problem.Store("the file is wrong, so a restart would fail, too: " + text)
		return
	}
	changed := false
	if newSettings.ScanInterval != r.current.ScanInterval {
		changed = true
		r.env.Log.Info("scan interval changed", "scan_interval", newSettings.ScanInterval, "was", r.current.ScanInterval)
		for _, e := range r.current.Entries() {
			if e.ScanInterval == 0 { // it has none of its own
				r.relay.SetScanInterval(e.Name, newSettings.ScanInterval)
			}
		}
		r.current.ScanInterval = newSettings.ScanInterval
	}
	if newSettings.LogLevel != r.current.LogLevel {
		changed = true
		r.env.Log.Info("log level changed", "log_level", newSettings.LogLevel, "was", r.current.LogLevel)
		r.env.LogLevels.Set(newSettings.LogLevel)
		r.current.LogLevel = newSettings.LogLevel
	}
	problem := ""
	if names := differingSettings(&r.current, newSettings); len(names) > 0 {
		changed = true
		r.env.Log.Warn("changed settings need a restart: only scan-interval and log-level change while the relay runs", "settings", names)
		problem = "changed settings need a restart: " + strings.Join(names, ", ")
	}
	r.problem.Store(problem)
	if !changed {
		r.env.Log.Info("settings read again: nothing has changed", "config", r.current.File.Config)
	}
}

// differingSettings returns the flag names of the settings that differ between a and b.
func differingSettings(a, b *config.Settings) (names []string) {
	var compare func(a, b reflect.Value)
	compare = func(a, b reflect.Value) {
		for i := range a.NumField() {
			field := a.Type().Field(i)
			if field.Anonymous {
				compare(a.Field(i), b.Field(i))
			} else if name := field.Tag.Get("name"); name != "" && !reflect.DeepEqual(a.Field(i).Interface(), b.Field(i).Interface()) {
				names = append(names, name)
			}
		}
	}
	compare(reflect.ValueOf(a).Elem(), reflect.ValueOf(b).Elem())
	return names
}
