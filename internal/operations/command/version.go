package command

import (
	"encoding/json"
	"fmt"
	"runtime/debug"
)

// version is set by the linker: -ldflags "-X github.com/outbox-relay/outbox-relay/internal/operations/command.version=1.2.3". If it is empty,
// ThisBuild uses the version that the go command has recorded.
var version string

// Build describes how a program was built.
type Build struct {
	Version string `json:"version"`
	Commit  string `json:"commit"` // ends in -dirty if there were uncommitted changes; empty if unknown
	Go      string `json:"go"`     // version of Go that compiled the program
}

// ThisBuild returns the build information of the running program.
func ThisBuild() Build {
	b := Build{Version: version}
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return b
	}
	b.Go = info.GoVersion
	if b.Version == "" {
		b.Version = info.Main.Version
	}
	dirty := ""
	for _, s := range info.Settings {
		switch {
		case s.Key == "vcs.revision":
			b.Commit = s.Value
		case s.Key == "vcs.modified" && s.Value == "true":
			dirty = "-dirty"
		}
	}
	if b.Commit != "" {
		b.Commit += dirty
	}
	return b
}

// VersionCommand prints the version of the program.
type VersionCommand struct {
	Output
}

// Run prints the version, the commit and the version of Go.
func (c *VersionCommand) Run(env *Env) error {
	b := ThisBuild()
	if c.isJSON() {
		return json.NewEncoder(env.Stdout).Encode(b)
	}
	commit := b.Commit
	if commit == "" {
		commit = "unknown"
	}
	_, err := fmt.Fprintf(env.Stdout, "outbox-relay %s\ncommit %s\n%s\n", b.Version, commit, b.Go)
	return err
}
