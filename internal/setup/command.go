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
// In a pipe, the second command gets the flag, too, unless it names another database.
func AddOutboxFlag(command, name, schema string) string {
	if first, second, isPipe := strings.Cut(command, " | "); isPipe && !strings.Contains(second, "--database-url") {
		return AddOutboxFlag(first, name, schema) + " | " + AddOutboxFlag(second, name, schema)
	}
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

// formatFlag returns a flag with its value, or with the placeholder NAME.
func formatFlag(flag, value string) string {
	if plainValue.MatchString(value) {
		return flag + " " + value
	}
	if quoted := QuoteName(value, ""); quoted != "" {
		return flag + "=" + quoted
	}
	return flag + " NAME"
}

// harmlessText matches ordinary names, and the errors that contain them. It must not match a backslash, which in fish
// can escape the closing quote, or a control character, on which a terminal acts when the command is pasted.
var harmlessText = regexp.MustCompile(`^[\pL\pN _.,:/@=+()"'-]*$`)

// QuoteForShell returns text in single quotes, as one word for sh, bash, zsh and fish. It returns placeholder if text
// has unusual characters, because operators paste suggested commands, and producers and tenants choose the text.
func QuoteForShell(text, placeholder string) string {
	if !harmlessText.MatchString(text) {
		return placeholder
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}

// QuoteName is like QuoteForShell, but also returns placeholder if name has an apostrophe. Use it for commands that
// appear in the log or in JSON, because these double the backslash that escapes the apostrophe.
func QuoteName(name, placeholder string) string {
	if strings.Contains(name, "'") {
		return placeholder
	}
	return QuoteForShell(name, placeholder)
}
