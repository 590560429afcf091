package main

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"github.com/alecthomas/kong"

	"github.com/outbox-relay/outbox-relay/internal/config"
)

const settingsHeader = "<!-- Do not edit: `make reference` writes this page from the definitions of the flags. -->\n" + `
# Reference: settings

These are the settings of ~outbox-relay run~. The other commands use those that they need, and list their own flags with ~--help~.

A value comes from the first of these that has one: the flag, the environment variable, the YAML file that ~--config~ names, the default. A variable
that is set but empty counts as a value. **The key in the file is the flag without its ~--~**, as in ~scan-interval: 5s~. Only the file can have
[a list of outboxes](tenants.md#a-list-of-outboxes). A duration needs a unit, as in ~500ms~, ~5s~ or ~72h~.
`

// settingsGroup contains the settings that the help shows under one title.
type settingsGroup struct {
	title string
	flags []*kong.Flag
}

// groupSettings returns all settings of the relay, in the order of their definitions.
func groupSettings() ([]settingsGroup, error) {
	k, err := kong.New(&config.Settings{})
	if err != nil {
		return nil, err
	}
	var groups []settingsGroup
	for _, flag := range k.Model.Flags {
		if len(flag.Envs) == 0 { // --help
			continue
		}
		title := strings.TrimSuffix(flag.Group.Title, ":")
		i := slices.IndexFunc(groups, func(g settingsGroup) bool { return g.title == title })
		if i < 0 {
			i = len(groups)
			groups = append(groups, settingsGroup{title: title})
		}
		groups[i].flags = append(groups[i].flags, flag)
	}
	return groups, nil
}

// settingsPage returns the reference of the settings, in Markdown.
func settingsPage() ([]byte, error) {
	groups, err := groupSettings()
	if err != nil {
		return nil, err
	}
	out := bytes.NewBufferString(withBackticks(settingsHeader))
	for _, group := range groups {
		fmt.Fprintf(out, "\n## %s\n\n| flag and variable | default | meaning |\n|---|---|---|\n", group.title)
		for _, flag := range group.flags {
			value := fmt.Sprint(defaultValue(flag))
			if value != "" {
				value = "`" + value + "`"
			}
			fmt.Fprintf(out, "| `--%s`<br>`%s` | %s | %s |\n", flag.Name, flag.Envs[0], value, escapeMarkdown(flag.Help))
		}
	}
	return out.Bytes(), nil
}

// withBackticks replaces each ~ by a backtick, which a raw string of Go can't contain.
func withBackticks(text string) string { return strings.ReplaceAll(text, "~", "`") }

// escapeMarkdown escapes the characters of plain text that have a meaning in Markdown.
var escapeMarkdown = strings.NewReplacer("*", `\*`, "|", `\|`, "<", `\<`).Replace
