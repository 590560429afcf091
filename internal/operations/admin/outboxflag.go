package admin

import (
	"slices"
	"strings"
)

// AddOutboxFlag adds --outbox NAME to a command line such as "outbox-relay show ID". If name or command is empty, it returns command.
func AddOutboxFlag(command, name string) string {
	if name == "" || command == "" {
		return command
	}
	flag := "--outbox " + name
	if !plainName.MatchString(name) || name[0] == '-' {
		flag = "--outbox=" + quoteForShell(name)
	}
	return strings.Join(slices.Insert(strings.SplitN(command, " ", 3), 2, flag), " ")
}

func quoteForShell(text string) string { return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'" }
