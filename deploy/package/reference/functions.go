package main

import (
	"bytes"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/outbox-relay/outbox-relay/sql"
)

const functionsHeader = "<!-- Do not edit: `make reference` writes this page from the migrations and from grants.sql. -->\n" + `
# Reference: SQL functions

The functions are in the schema of the outbox, here ~outbox~. Give optional arguments by name, as in ~ordering_key => 'order/42'~. Each function
names [the roles](setup.md#what-each-role-may-do) that may call it. Functions that are not on this page are internal, and [may change](stability.md).
`

// audiences are the sections of the page. A function is in the first section whose role may call it.
var audiences = []struct{ role, title, introduction string }{
	{"outbox_writer", "For producers", "[Producers](producers.md#adding-an-event) explains the arguments of `enqueue`, which are columns of `events`."},
	{"outbox_consumer", "For consumers", "[Consumers](consumers.md) explains the inbox. `consumer` is a name that you choose, " +
		"and `event_id` is the `message_id` of the message. `begin_attempt` and the functions after it are only for a consumer that " +
		"wants to find the events that kill its process."},
	{"outbox_operator", "For operators", "The [commands](commands.md) with the same names call these. `reason` must not be empty. " +
		"The table `audit` keeps it, and also `os_user`, which is any name for the person who makes the change."},
}

var (
	// definitionPattern matches the head of a function in a migration. Its groups are the comment, the signature, and the name.
	definitionPattern = regexp.MustCompile(`(?m)((?:^--.*\n)*)^(?:execute \$\$ )?create (?:or replace )?function (outbox\.(\w+)\((?s:.*?)\)\s+returns .*)`)
	// internalParameter matches a last parameter whose comment says that callers leave it out, and the comma before it.
	internalParameter = regexp.MustCompile(`,\n.* -- not for callers.*`)
	// listItem matches an item of a list in a comment. Its groups are the term and the explanation.
	listItem = regexp.MustCompile(`^ {2,}(\S.*?) {2,}(\S.*)`)
)

// function is a function that users call.
type function struct {
	name      string
	signature string   // name, arguments with their defaults, and result type, copied from the migration
	comment   string   // the lines above the definition, each with its "--"
	roles     []string // the roles that may call it
}

// functionsPage returns the reference of the SQL functions, in Markdown.
func functionsPage() ([]byte, error) {
	functions, err := findFunctions()
	if err != nil {
		return nil, err
	}
	out := bytes.NewBufferString(withBackticks(functionsHeader))
	isWritten := map[string]bool{}
	for _, audience := range audiences {
		fmt.Fprintf(out, "\n## %s\n\n%s\n", audience.title, audience.introduction)
		for _, f := range functions {
			if isWritten[f.name] || !slices.Contains(f.roles, audience.role) {
				continue
			}
			isWritten[f.name] = true
			fmt.Fprintf(out, "\n### %s\n\n```sql\n%s\n```\n\n%s\n", f.name, f.signature, f.describe())
			fmt.Fprintf(out, "Granted to `%s`.\n", strings.Join(f.roles, "` and `"))
		}
	}
	return out.Bytes(), nil
}

// findFunctions returns the latest definitions of the functions that grants.sql names, in the order of that file.
func findFunctions() ([]*function, error) {
	var migrations strings.Builder
	if err := sql.PrintMigrations(&migrations, "outbox"); err != nil {
		return nil, err
	}
	defined := map[string]*function{}
	for _, match := range definitionPattern.FindAllStringSubmatch(migrations.String(), -1) {
		name := match[3]
		defined[name] = &function{name: name, signature: internalParameter.ReplaceAllString(match[2], ""), comment: match[1]}
	}
	var granted []*function
	for _, grant := range sql.Grants() {
		if grant.Kind != "function" || grant.Object == "uuid_v7" { // producers need uuid_v7 only as the default of the column id
			continue
		}
		f := defined[grant.Object]
		if f == nil || f.comment == "" {
			return nil, fmt.Errorf("grants.sql names the function %q, but no migration defines it with a comment", grant.Object)
		}
		if f.roles == nil {
			granted = append(granted, f)
		}
		f.roles = append(f.roles, grant.Role)
	}
	return granted, nil
}

// describe returns the function's comment in Markdown.
func (f *function) describe() string {
	comment := f.comment
	if f.name == "cancel" || f.name == "correct" { // their later paragraphs explain the implementation
		comment, _, _ = strings.Cut(comment, "\n--\n")
	}
	if f.name == "forget_failures" { // its comment is frozen, and older than give_up
		comment = "Deletes the counts of failed attempts and of crashes. Call it in the transaction of the effect. Do not call it after give_up, " +
			"because it deletes that record, too."
	}
	var out strings.Builder
	wasItem := false
	for line := range strings.SplitSeq(strings.TrimSpace(comment), "\n") {
		line = strings.TrimPrefix(strings.TrimPrefix(line, "--"), " ")
		item := listItem.FindStringSubmatch(line)
		if isItem := item != nil; isItem != wasItem { // a list needs an empty line before and after it
			out.WriteString("\n")
			wasItem = isItem
		}
		if item != nil {
			fmt.Fprintf(&out, "- `%s`: %s\n", item[1], escapeMarkdown(item[2]))
		} else {
			fmt.Fprintln(&out, escapeMarkdown(line))
		}
	}
	return out.String()
}
