package config

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"

	"github.com/alecthomas/kong"
	"go.yaml.in/yaml/v3"
)

// fileValue is the value of a setting in the config file.
type fileValue struct {
	value  any    // a string, or a []string for a list
	origin string // "in FILE, line N", for error messages
}

// flagsByName returns the flags that a config file can set, by name. These are all flags of `outbox-relay run` except --config. All
// commands can share one file, because they ignore settings for which they have no flag.
var flagsByName = sync.OnceValue(func() map[string]*kong.Flag {
	flags := map[string]*kong.Flag{}
	for _, flag := range kong.Must(&Settings{}).Model.Flags {
		if len(flag.Envs) > 0 && flag.Name != "config" {
			flags[flag.Name] = flag
		}
	}
	return flags
})

// BeforeResolve reads the config file. Kong calls it after parsing the command line, and then calls [Loader.Resolve] for each flag that is
// not on the command line.
func (*File) BeforeResolve(ctx *kong.Context, l *Loader) error {
	for _, p := range ctx.Path {
		if p.Flag != nil && p.Flag.Name == "config" {
			path, _ := ctx.FlagValue(p.Flag).(string)
			l.readConfigFile(path)
			return nil
		}
	}
	if path, ok := l.lookupEnv(l.envVars["config"]); ok {
		l.origins["config"] = inEnvironment
		l.readConfigFile(path)
	}
	return nil
}

// readConfigFile reads the settings from the config file, and adds a problem if it can't be read.
func (l *Loader) readConfigFile(path string) {
	if path == "" {
		return
	}
	text, err := os.ReadFile(path)
	if err != nil {
		l.AddProblem("config", path, fmt.Sprintf("can't be read: %v", withoutPath(err)))
		return
	}
	l.parseConfig(path, text)
}

// withoutPath removes the name of the file from an error of package os, because the message that quotes the error already contains it.
func withoutPath(err error) error {
	var pathError *os.PathError
	if errors.As(err, &pathError) {
		return pathError.Err
	}
	return err
}

// parseConfig reads the settings from a YAML document into l.fileValues. The values stay text, because kong will parse numbers and
// durations in the same way as those on the command line.
func (l *Loader) parseConfig(path string, text []byte) {
	l.fileValues = map[string]fileValue{}
	addProblem := func(line int, format string, args ...any) {
		l.problems = append(l.problems, fmt.Sprintf("%s, line %d: ", path, line)+fmt.Sprintf(format, args...))
	}

	documents := yaml.NewDecoder(bytes.NewReader(text))
	var document, second yaml.Node
	if err := documents.Decode(&document); errors.Is(err, io.EOF) {
		return
	} else if err != nil {
		reason := strings.TrimPrefix(err.Error(), "yaml: ")
		if strings.HasPrefix(reason, "unknown anchor") { // the rest of this message is the value, which may be a password
			reason = "a value that begins with * needs quotes"
		}
		l.problems = append(l.problems, fmt.Sprintf("%s is not YAML: %s", path, reason))
		return
	}
	if err := documents.Decode(&second); !errors.Is(err, io.EOF) {
		l.problems = append(l.problems, path+" contains more than one YAML document; put all settings into one")
	}
	root := document.Content[0]
	if root.Kind == yaml.ScalarNode && root.ShortTag() == "!!null" {
		return
	}
	if root.Kind != yaml.MappingNode {
		addProblem(root.Line, `write one setting per line, as in "scan-interval: 5s"`)
		return
	}

	firstLine := map[string]int{} // the line in which each setting is first set
	for i := 0; i+1 < len(root.Content); i += 2 {
		key, node := root.Content[i], root.Content[i+1]
		name := key.Value
		if line, ok := firstLine[name]; ok {
			addProblem(key.Line, "%s is set twice, first in line %d", formatValue(name), line)
			continue
		}
		firstLine[name] = key.Line

		if name == "outboxes" {
			if node.Kind == yaml.SequenceNode && len(node.Content) > 0 {
				l.parseEntries(path, node)
			} else {
				addProblem(key.Line, `outboxes must be a list with at least one entry, such as "- name: billing"`)
			}
			continue
		}
		flag := flagsByName()[name]
		if flag == nil {
			hint := ""
			if dashed := strings.ReplaceAll(name, "_", "-"); flagsByName()[dashed] != nil {
				hint = "; write " + dashed
			}
			addProblem(key.Line, "there is no setting %s%s", formatValue(name), hint)
			continue
		}
		value, err := nodeValue(node, flag.IsSlice())
		if err != nil {
			addProblem(key.Line, "%s %v", l.fullName(name), err)
			l.hasProblem[name] = true
			continue
		}
		l.fileValues[name] = fileValue{value: value, origin: fmt.Sprintf("in %s, line %d", path, key.Line)}
	}
}

// nodeValue returns a single value as a string. If allowList is set, node can also be a YAML list, which nodeValue returns as a []string.
func nodeValue(node *yaml.Node, allowList bool) (any, error) {
	if node.Kind == yaml.AliasNode {
		node = node.Alias
	}
	switch {
	case node.Kind == yaml.SequenceNode && allowList:
		texts := make([]string, 0, len(node.Content))
		for _, item := range node.Content {
			text, err := nodeValue(item, false)
			if err != nil {
				return nil, err
			}
			texts = append(texts, text.(string))
		}
		return texts, nil
	case node.Kind != yaml.ScalarNode:
		return nil, errors.New("takes a single value")
	case node.ShortTag() == "!!null":
		return nil, errors.New(`has no value; remove the line, or write "" for an empty value`)
	}
	return node.Value, nil
}
