package command

import (
	"cmp"
	"encoding/json"
	"fmt"
	"runtime/debug"
)

// The linker sets these (see LDFLAGS in the Makefile). If one is empty, ThisBuild uses what the go command has recorded.
var version, commit string

// Build describes how a program was built.
type Build struct {
	Version string `json:"version"`
	Commit  string `json:"commit"` // ends in -dirty if there were uncommitted changes; empty if unknown
	Go      string `json:"go"`     // version of Go that compiled the program
}

// ThisBuild returns the build information of the running program.
func ThisBuild() Build {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return Build{Version: version, Commit: commit}
	}
	var revision, dirty string
	for _, s := range info.Settings {
		switch {
		case s.Key == "vcs.revision":
			revision = s.Value
		case s.Key == "vcs.modified" && s.Value == "true":
			dirty = "-dirty"
		}
	}
	return Build{Version: cmp.Or(version, info.Main.Version), Commit: cmp.Or(commit, revision+dirty), Go: info.GoVersion}
}

// VersionCommand prints the version of the program.
type VersionCommand struct {
	Output
}

// Run prints the version, the commit if the build has recorded it, and the version of Go.
func (c *VersionCommand) Run(env *Env) error {
	b := ThisBuild()
	if c.isJSON() {
		return json.NewEncoder(env.Stdout).Encode(b)
	}
	if b.Commit != "" {
		b.Version += "\ncommit " + b.Commit
	}
	_, err := fmt.Fprintf(env.Stdout, "outbox-relay %s\n%s\n", b.Version, b.Go)
	return err
}
