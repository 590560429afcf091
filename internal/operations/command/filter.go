package command

import (
	"fmt"

	"github.com/alecthomas/kong"

	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
)

// Filter holds the flags that select events.
type Filter admin.FilterParams

// AfterApply rejects filters with an empty value. A script may run the command with --aggregate-id="$ID", although the variable is not set.
// The command would then select the events of all aggregates. Kong calls AfterApply after parsing.
func (f *Filter) AfterApply(ctx *kong.Context) error {
	for _, p := range ctx.Path {
		if p.Flag != nil && p.Flag.Group != nil && p.Flag.Group.Key == "Which events:" && p.Flag.Target.Len() == 0 {
			return fmt.Errorf("--%s must not be empty", p.Flag.Name)
		}
	}
	return nil
}
