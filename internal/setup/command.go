package setup

import (
	"regexp"
	"slices"
	"strings"
)

// defaultSchema is the schema of a command that has no --schema.
const defaultSchema = "outbox"

// AddOutboxFlag makes a command line such as "outbox-relay show ID" work on a certain outbox. name is empty unless the outbox is one of many.
// It adds --outbox NAME, or without a name --schema SCHEMA, unless that is the default or empty. An empty command stays empty.
func AddOutboxFlag(command, name, schema string) string {
	var flag string
	switch {
	case command == "":
		return ""
	case name != "":
		flag = formatFlag("--outbox", name)
	case schema != "" && schema != defaultSchema:
		flag = formatFlag("--schema", schema)
	default:
		return command
	}
	return strings.Join(slices.Insert(strings.SplitN(command, " ", 3), 2, flag), " ")
}

// plainValue matches the values of flags that need no quotes in a shell, and can't be taken for another flag.
var plainValue = regexp.MustCompile(`^[\w.:/][\w.:/-]*$`)

func formatFlag(flag, value string) string {
	if plainValue.MatchString(value) {
		return flag + " " + value
	}
	return flag + "=" + QuoteForShell(value)
}

// QuoteForShell returns text as one word of a POSIX shell, in single quotes.
func QuoteForShell(text string) string { return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'" }
