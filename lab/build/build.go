// Package build compiles outbox-relay for the demo, the chaos tests and the benchmark.
package build

import (
	"context"
	"fmt"
	"os/exec"
	"runtime/debug"
	"slices"
	"strings"
)

const module = "github.com/outbox-relay/outbox-relay"

// Relay compiles outbox-relay with the dependencies in its own go.mod, and writes it to the file program. It has the race detector if
// this program has.
func Relay(ctx context.Context, program string) error {
	source, err := exec.CommandContext(ctx, "go", "list", "-m", "-f", "{{.Dir}}", module).Output()
	if err != nil {
		return fmt.Errorf("finding the relay's source (run this program in the folder lab): %w", err)
	}
	self, _ := debug.ReadBuildInfo()
	race := self != nil && slices.Contains(self.Settings, debug.BuildSetting{Key: "-race", Value: "true"})
	cmd := exec.CommandContext(ctx, "go", "build", fmt.Sprint("-race=", race), "-o", program, ".")
	cmd.Dir = strings.TrimSpace(string(source))
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("building the relay: %w\n%s", err, out)
	}
	return nil
}
