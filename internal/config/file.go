package config

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"sync"

	"github.com/alecthomas/kong"
	"go.yaml.in/yaml/v3"
)

// fileValue is the value of a setting in the config file.
type fileValue struct {
	text   string // the items of a list are separated by commas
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
		l.AddProblem("config", path, unreadable(err).Error())
		return
	}
	l.filePath = path
	l.parseConfig(text)
}

// parseConfig reads the settings from a YAML document into l.fileValues. The values stay text, because kong will parse numbers and
// durations in the same way as those on the command line.
func (l *Loader) parseConfig(text []byte) {
	documents := yaml.NewDecoder(bytes.NewReader(text))
	var document, second yaml.Node
	if err := documents.Decode(&document); errors.Is(err, io.EOF) {
		return
	} else if err != nil {
		reason := strings.TrimPrefix(err.Error(), "yaml: ")
		if strings.HasPrefix(reason, "unknown anchor") { // the rest of this message is the value, which may be a password
			reason = "a value that begins with * needs quotes"
		}
		l.problems = append(l.problems, fmt.Sprintf("%s is not YAML: %s", l.filePath, reason))
		return
	}
	if err := documents.Decode(&second); !errors.Is(err, io.EOF) {
		l.problems = append(l.problems, l.filePath+" contains more than one YAML document; put all settings into one")
	}
	if root := document.Content[0]; root.ShortTag() != "!!null" {
		l.fileValues = l.parseMapping(root, l.parseGeneralKey)
	}
}

// parseGeneralKey reports whether a key at the top of the file is a flag. Otherwise it reads the list of outboxes, or adds a problem.
func (l *Loader) parseGeneralKey(key, value *yaml.Node) bool {
	switch dashed := strings.ReplaceAll(key.Value, "_", "-"); {
	case flagsByName()[key.Value] != nil:
		return true
	case flagsByName()[dashed] != nil:
		l.addFileProblem(key, "there is no setting %s; write %s", formatValue(key.Value), dashed)
	case key.Value != "outboxes":
		l.addFileProblem(key, "there is no setting %s", formatValue(key.Value))
	case value.Kind != yaml.SequenceNode || len(value.Content) == 0:
		l.addFileProblem(key, `outboxes must be a list with at least one entry, such as "- name: billing"`)
	default:
		for _, item := range value.Content {
			l.parseEntry(item)
		}
	}
	return false
}

// parseMapping returns the values of the keys for which isSetting returns true. It returns nil if node is no mapping.
func (l *Loader) parseMapping(node *yaml.Node, isSetting func(key, value *yaml.Node) bool) map[string]fileValue {
	if node.Kind != yaml.MappingNode {
		l.addFileProblem(node, `write one setting per line, as in "scan-interval: 5s"`)
		return nil
	}
	values, firstLine := map[string]fileValue{}, map[string]int{}
	for pair := range slices.Chunk(node.Content, 2) {
		key, name := pair[0], pair[0].Value
		if line, ok := firstLine[name]; ok {
			l.addFileProblem(key, "%s is set twice, first in line %d", formatValue(name), line)
			continue
		}
		if firstLine[name] = key.Line; !isSetting(key, pair[1]) {
			continue
		}
		flag := flagsByName()[name]
		if text, err := nodeText(pair[1], flag != nil && flag.IsSlice()); err != nil {
			l.addFileProblem(key, "%s %v", name, err)
		} else {
			values[name] = fileValue{text, fmt.Sprintf("in %s, line %d", l.filePath, key.Line)}
		}
	}
	return values
}

func (l *Loader) addFileProblem(node *yaml.Node, format string, args ...any) {
	l.problems = append(l.problems, fmt.Sprintf("%s, line %d: ", l.filePath, node.Line)+fmt.Sprintf(format, args...))
}

// nodeText returns a single value. If allowList is set, node can also be a YAML list, whose items nodeText separates by commas.
func nodeText(node *yaml.Node, allowList bool) (text string, err error) {
	if node.Kind == yaml.AliasNode {
		node = node.Alias
	}
	switch {
	case node.Kind == yaml.SequenceNode && allowList:
		items := make([]string, len(node.Content))
		for i, item := range node.Content {
			if items[i], err = nodeText(item, false); err != nil {
				return "", err
			}
		}
		return strings.Join(items, ","), nil
	case node.Kind != yaml.ScalarNode:
		return "", errors.New("takes a single value")
	case node.ShortTag() == "!!null":
		return "", errors.New(`has no value; remove the line, or write "" for an empty value`)
	}
	return node.Value, nil
}
