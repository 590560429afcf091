package admin

import (
	"regexp"
	"strings"
)

var (
	// suggestedCommand matches the start of a command that works on an outbox, with the flag --outbox if it has one. It also matches text in
	// double quotes, so that AddOutboxFlag can skip it.
	suggestedCommand = regexp.MustCompile(`"([^"\\\n]|\\.)*"|` +
		`\boutbox-relay (migrate|status|doctor|list|show|redeliver|discard|pause|resume|prune)\b( --outbox(=('[^'\n]*'|\\')+)?)?`)
	// plainOutboxName matches names that need no quotes in a shell, and do not look like a flag.
	plainOutboxName = regexp.MustCompile(`^\w[\w.-]*$`)
)

// AddOutboxFlag adds --outbox NAME to each command that text suggests. If name is empty, it returns text unchanged. It skips
// commands that have the flag, and text in double quotes, such as the reason for a pause. Do not pass it unquoted data of events.
func AddOutboxFlag(text, name string) string {
	if name == "" {
		return text
	}
	flag := " --outbox " + name
	if !plainOutboxName.MatchString(name) {
		flag = " --outbox='" + strings.ReplaceAll(name, "'", `'\''`) + "'"
	}
	return suggestedCommand.ReplaceAllStringFunc(text, func(match string) string {
		if strings.HasPrefix(match, `"`) || strings.Contains(match, " --outbox") {
			return match
		}
		return match + flag
	})
}
