package config

import (
	"bytes"
	"strings"
	"testing"
)

func TestLevelsOfComponents(t *testing.T) {
	var out bytes.Buffer
	log, levels := (&Log{LogLevel: "warn,listener=debug", LogFormat: "json"}).Logger(&out, false)
	of := map[string]func(message string){
		"all":      func(m string) { log.Info(m) },
		"listener": func(m string) { log.With("component", "listener").With("more", 1).Debug(m) },
		"relay":    func(m string) { log.With("component", "relay").Info(m) },
	}
	for _, step := range []struct {
		set  string
		want string // the loggers whose line appears
	}{
		{"", "listener"},
		{"info", "all relay"},
		{"relay=error", "all"}, // the others have the level info
		{"error, relay=info", "relay"},
		{"listener=debug,debug", "all listener relay"},
	} {
		if step.set != "" {
			levels.Set(step.set)
		}
		out.Reset()
		for name, say := range of {
			say("by " + name)
		}
		for name := range of {
			heard := strings.Contains(out.String(), "by "+name)
			if heard != strings.Contains(step.want, name) {
				t.Errorf("%q: %s appears: %t", step.set, name, heard)
			}
		}
	}
	for _, wrong := range []string{"", "loud", "info,warn", "info,listener=loud", "info,nobody=debug", "info,", "=debug"} {
		if _, err := parseLevels(wrong); err == nil {
			t.Errorf("%q is accepted", wrong)
		}
	}
}

func TestSwitch(t *testing.T) {
	for _, test := range []struct {
		file string
		env  map[string]string
		args []string
		on   bool
	}{
		{on: false},
		{args: []string{"--pprof"}, on: true},
		{args: []string{"--pprof=false"}, env: map[string]string{"OUTBOX_PPROF": "true"}, on: false},
		{env: map[string]string{"OUTBOX_PPROF": "1"}, on: true},
		{file: "pprof: true\n", on: true},
	} {
		if test.file != "" {
			test.args = append(test.args, "--config="+writeFile(t, test.file))
		}
		s, err := parse(t, test.env, test.args...)
		if err != nil || s.Pprof != test.on {
			t.Errorf("%+v: %t, %v", test, s.Pprof, err)
		}
	}
	if _, err := parse(t, map[string]string{"OUTBOX_PPROF": "perhaps"}); err == nil || !strings.Contains(err.Error(), "write true or false") {
		t.Errorf("%v", err)
	}
}
