package main

import (
	"bytes"
	"fmt"
	"strings"

	"github.com/alecthomas/kong"
	"go.yaml.in/yaml/v3"
)

const configHeader = `# Settings of outbox-relay. The service reads this file when it starts. After a change of scan-interval or log-level,
# "systemctl reload outbox-relay" is enough; other changes need "systemctl restart outbox-relay".
#
# A line that begins with "#" and the name of a setting shows its default. To change a setting, remove the "#".

# The URLs contain passwords. So each is in a file of its own, which contains only the URL. The relay reads the files again
# for every new connection.
database-url-file: /etc/outbox-relay/database-url
amqp-url-file: /etc/outbox-relay/amqp-url
`

// setInHeader contains the names of the settings that configHeader sets.
var setInHeader = map[string]bool{"database-url-file": true, "amqp-url-file": true}

// exampleConfig returns a config file with all settings. Only those of configHeader are set; the others are comments with the defaults.
func exampleConfig() ([]byte, error) {
	groups, err := groupSettings()
	if err != nil {
		return nil, err
	}
	out := bytes.NewBufferString(configHeader)
	for _, group := range groups {
		fmt.Fprintf(out, "\n# ---- %s ----\n", group.title)
		for _, flag := range group.flags {
			if flag.Name == "config" || setInHeader[flag.Name] {
				continue
			}
			value, err := yaml.Marshal(map[string]any{flag.Name: defaultValue(flag)})
			if err != nil {
				return nil, err
			}
			fmt.Fprintf(out, "\n%s#%s", comment(flag.Help), value)
		}
	}
	return out.Bytes(), nil
}

// defaultValue returns the default of a flag, with the type that makes yaml.Marshal write it as people would.
func defaultValue(flag *kong.Flag) any {
	if flag.IsBool() {
		return flag.Default == "true"
	}
	var plain any
	if err := yaml.Unmarshal([]byte(flag.Default), &plain); err == nil {
		if number, ok := plain.(int); ok {
			return number
		}
	}
	return flag.Default
}

// comment returns text as lines of a YAML comment.
func comment(text string) string {
	var out strings.Builder
	line := "#"
	for _, word := range strings.Fields(text) {
		if len(line)+1+len(word) > 100 {
			out.WriteString(line + "\n")
			line = "#"
		}
		line += " " + word
	}
	return out.String() + line + "\n"
}
