package config

import (
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/alecthomas/kong"
)

// Error contains all problems with the settings.
type Error struct {
	Problems []string // one line for each problem, without passwords
}

// Error returns the problems, one per line.
func (e *Error) Error() string { return strings.Join(e.Problems, "\n") }

// A Loader reads the settings of one command from the command line, the environment and the config file. It records the origin of each
// value, and collects problems. Use a Loader for one parse only, and in one goroutine.
type Loader struct {
	lookupEnv  func(string) (string, bool)
	fileValues map[string]fileValue // settings in the config file, by flag name
	envVars    map[string]string    // names of the environment variables, by flag name
	origins    map[string]string    // origin of each value, by flag name; values from the command line have no entry
	hasProblem map[string]bool      // whether there is a problem with a setting, by flag name
	problems   []string             // one line for each problem

	entries    []*entryLoader // the list "outboxes" of the config file
	database   *Database      // the command's settings of PostgreSQL, once they are checked
	entryLabel string         // in the Loader of an entry, its name for messages, such as `outbox "billing"`
}

// durationHint is the reason for rejecting a duration that can't be parsed.
const durationHint = "write a number and a unit, such as 500ms, 5s or 72h"

// These are the origins of a setting's value, as error messages show them. For a value from the config file, they show the file and the
// line instead.
const onCommandLine, inEnvironment, byDefault = "on the command line", "in the environment", "by default"

// NewLoader returns a Loader that reads environment variables with lookupEnv, for example [os.LookupEnv].
func NewLoader(lookupEnv func(string) (string, bool)) *Loader {
	return &Loader{
		lookupEnv:  lookupEnv,
		envVars:    map[string]string{},
		origins:    map[string]string{},
		hasProblem: map[string]bool{},
	}
}

// Parser returns a kong parser for the commands in cli. After its method Parse, always call [Loader.Err], too. Kong alone would stop at the
// first value that can't be parsed, such as "five" for a number, but Err returns the problems with all settings.
//
// The parser does not use kong's support for environment variables, because kong would prefer the config file to the environment. Instead,
// [Loader.Resolve] looks for a value in the environment first, and then in the file.
func (l *Loader) Parser(cli any, options ...kong.Option) (*kong.Kong, error) {
	options = append([]kong.Option{
		kong.Bind(l),
		kong.Resolvers(l),
		kong.TypeMapper(reflect.TypeFor[time.Duration](), newMapper(l, time.ParseDuration, durationHint)),
		kong.KindMapper(reflect.Int, newMapper(l, strconv.Atoi, "write a whole number, such as 20")),
		kong.KindMapper(reflect.Bool, boolMapper{newMapper(l, strconv.ParseBool, "write true or false")}),
		kong.KindMapper(reflect.String, newMapper(l, func(text string) (string, error) { return text, nil }, "")),
		kong.NamedMapper("urls", listMapper(splitURLs)),
		kong.NamedMapper("names", listMapper(splitNames)),
		kong.ValueFormatter(helpText),
	}, options...)
	parser, err := kong.New(cli, options...)
	if err != nil {
		return nil, err
	}
	return parser, kong.Visit(parser.Model, func(node kong.Visitable, next kong.Next) error {
		if flag, ok := node.(*kong.Flag); ok && len(flag.Envs) > 0 {
			l.envVars[flag.Name] = flag.Envs[0]
			flag.Tag.Envs = nil // so that kong does not look up the variables, too
		}
		return next(nil)
	})
}

// Err returns an *[Error] with all problems, or nil if there are none.
func (l *Loader) Err() error {
	problems := slices.Clone(l.problems)
	for _, e := range l.entries {
		problems = append(problems, e.problems...)
	}
	if len(problems) == 0 {
		return nil
	}
	return &Error{Problems: problems}
}

// AddProblem adds a problem with the value of a flag, for example:
//
//	--max-attempts (OUTBOX_MAX_ATTEMPTS) is 0, in the environment: must be 1 to 2147483647
//
// reason is the part after the colon. AddProblem masks passwords in value, but not in reason. It keeps only the first problem of each flag.
func (l *Loader) AddProblem(flag string, value any, reason string) {
	if l.hasProblem[flag] {
		return
	}
	l.hasProblem[flag] = true
	l.problems = append(l.problems, fmt.Sprintf("%s is %s, %s: %s", l.fullName(flag), formatValue(value), l.originOf(flag), reason))
}

// CheckOneOf adds a problem unless value is one of the choices.
func (l *Loader) CheckOneOf(flag, value string, choices ...string) {
	for _, c := range choices {
		if value == c {
			return
		}
	}
	last := len(choices) - 1
	l.AddProblem(flag, value, "must be "+strings.Join(choices[:last], ", ")+" or "+choices[last])
}

// fullName returns the names of a flag and of its environment variable: "--flag (VARIABLE)". For an entry it names the outbox instead.
func (l *Loader) fullName(flag string) string {
	if l.entryLabel != "" {
		return flag + " of " + l.entryLabel
	}
	if variable := l.envVars[flag]; variable != "" {
		return fmt.Sprintf("--%s (%s)", flag, variable)
	}
	return "--" + flag
}

// originOf returns where the value of a flag came from, such as "in the environment".
func (l *Loader) originOf(flag string) string {
	if origin, ok := l.origins[flag]; ok {
		return origin
	}
	return onCommandLine
}

// Resolve implements [kong.Resolver]. Kong calls it for each flag that is not on the command line. It returns the value from the
// environment or the config file, or nil if the default applies.
func (l *Loader) Resolve(_ *kong.Context, _ *kong.Path, flag *kong.Flag) (any, error) {
	for _, env := range flag.Envs {
		if value, ok := l.lookupEnv(env); ok {
			l.origins[flag.Name] = inEnvironment
			return value, nil
		}
	}
	if v, ok := l.fileValues[flag.Name]; ok {
		l.origins[flag.Name] = v.origin
		return v.value, nil
	}
	l.origins[flag.Name] = byDefault
	return nil, nil
}

// Validate implements [kong.Resolver]. It has nothing to do, because the AfterApply methods check the settings.
func (l *Loader) Validate(*kong.Application) error { return nil }

// newMapper returns a kong mapper that decodes a value with parse. If parse fails, the mapper adds a problem with the given reason to l,
// leaves the value zero, and returns nil, so that kong continues with the next flag.
func newMapper[T any](l *Loader, parse func(text string) (T, error), reason string) kong.MapperFunc {
	return func(ctx *kong.DecodeContext, target reflect.Value) error {
		token, err := ctx.Scan.PopValue(ctx.Value.Name)
		if err != nil {
			return err
		}
		text := token.String()
		value, err := parse(text)
		if err != nil {
			l.AddProblem(ctx.Value.Name, text, reason)
			return nil
		}
		target.Set(reflect.ValueOf(value).Convert(target.Type()))
		return nil
	}
}

// boolMapper decodes a flag that can be given with or without a value. Without a value it is true.
type boolMapper struct{ decodeValue kong.MapperFunc }

// Decode implements [kong.Mapper].
func (m boolMapper) Decode(ctx *kong.DecodeContext, target reflect.Value) error {
	if ctx.Scan.Peek().Type != kong.FlagValueToken {
		target.SetBool(true)
		return nil
	}
	return m.decodeValue(ctx, target)
}

// IsBool implements [kong.BoolMapper], so that kong does not require a value.
func (boolMapper) IsBool() bool { return true }

// listMapper returns a kong mapper that appends the items of a flag to a slice. The value is a list from the config file, or text that
// split divides into items.
func listMapper(split func(string) []string) kong.MapperFunc {
	return func(ctx *kong.DecodeContext, target reflect.Value) error {
		token, err := ctx.Scan.PopValue(ctx.Value.Name)
		if err != nil {
			return err
		}
		items, ok := token.Value.([]string)
		if !ok {
			items = split(token.String())
		}
		target.Set(reflect.AppendSlice(target, reflect.ValueOf(items)))
		if target.Len() == 0 {
			target.SetZero() // so that an empty value equals none when settings are compared
		}
		return nil
	}
}

// splitNames returns the names in a text that separates them by commas.
func splitNames(text string) (names []string) {
	for name := range strings.SplitSeq(text, ",") {
		if name = strings.TrimSpace(name); name != "" {
			names = append(names, name)
		}
	}
	return names
}

// helpText returns the help text of a flag or argument, followed by its default and its environment variable.
func helpText(value *kong.Value) string {
	var notes []string
	if value.HasDefault {
		notes = append(notes, "default "+value.Default)
	}
	if value.Flag != nil && len(value.Flag.Envs) > 0 {
		notes = append(notes, "$"+value.Flag.Envs[0])
	}
	if len(notes) == 0 {
		return value.Help
	}
	return fmt.Sprintf("%s (%s)", value.Help, strings.Join(notes, ", "))
}
