package config

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/alecthomas/kong"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox-relay/outbox-relay/internal/connection"
)

// A Loader reads the settings of one command from the command line, the environment and the config file. It records the origin of each
// value, and collects problems. Use a Loader for one parse only, and in one goroutine.
type Loader struct {
	lookupEnv  func(string) (string, bool)
	filePath   string
	fileValues map[string]fileValue // settings in the config file, by flag name
	envVars    map[string]string    // names of the environment variables, by flag name
	origins    map[string]string    // origin of each value, by flag name; values from the command line have no entry
	texts      map[string]string    // single values before they are parsed, by flag name
	hasProblem map[string]bool      // by the name that messages give a setting
	problems   []string             // one line for each problem

	entries  []*fileEntry // the list "outboxes" of the config file
	database *Database    // the command's settings of PostgreSQL, once they are checked
	pools    map[Source]*pgxpool.Config
}

// durationHint is the reason for rejecting a duration that can't be parsed.
const durationHint = "write a number and a unit, such as 500ms, 5s or 72h"

// These are the origins of a setting's value, as error messages show them. For a value from the config file, they show the file and the
// line instead.
const onCommandLine, inEnvironment, byDefault = "on the command line", "in the environment", "by default"

// NewLoader returns a Loader that reads environment variables with lookupEnv, for example [os.LookupEnv].
func NewLoader(lookupEnv func(string) (string, bool)) *Loader {
	return &Loader{
		lookupEnv: lookupEnv, envVars: map[string]string{}, origins: map[string]string{}, texts: map[string]string{},
		hasProblem: map[string]bool{}, pools: map[Source]*pgxpool.Config{},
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

// Err returns an error with one line for each problem, or nil if there are none.
func (l *Loader) Err() error {
	if len(l.problems) == 0 {
		return nil
	}
	return errors.New(strings.Join(l.problems, "\n"))
}

// AddProblem adds a problem with the value of a flag, for example:
//
//	--max-attempts (OUTBOX_MAX_ATTEMPTS) is 0, in the environment: must be 1 to 2147483647
//
// reason is the part after the colon. AddProblem masks secrets in value, but not in reason. It keeps only the first problem of each flag.
func (l *Loader) AddProblem(flag string, value any, reason string) {
	l.add(l.fullName(flag), maskUnlessFile(flag, value), l.originOf(flag), reason)
}

// maskUnlessFile returns asterisks instead of the value of a setting such as --api-token-file, unless that file or its folder exists.
// Otherwise the value may be the secret itself, given to the wrong setting. The values of other settings are returned unchanged.
func maskUnlessFile(flag string, value any) any {
	if !strings.HasSuffix(flag, "-file") {
		return value
	}
	path := fmt.Sprint(value)
	if folder := filepath.Dir(path); folder != "." && folder != "/" { // these two exist for most secrets, too
		path = folder
	}
	if _, err := os.Stat(path); err != nil {
		return "***"
	}
	return value
}

func (l *Loader) add(name string, value any, origin, reason string) {
	if !l.hasProblem[name] {
		l.hasProblem[name] = true
		l.problems = append(l.problems, fmt.Sprintf("%s is %s, %s: %s", name, formatValue(value), origin, reason))
	}
}

// formatValue formats a value for error messages. Text is quoted, its passwords are masked, and its length is limited.
func formatValue(value any) string {
	if text, ok := value.(string); ok {
		return fmt.Sprintf("%.200q", connection.Redact(text))
	}
	return fmt.Sprint(value)
}

// CheckOneOf adds a problem unless value is one of the choices.
func (l *Loader) CheckOneOf(flag, value string, choices ...string) {
	if last := len(choices) - 1; !slices.Contains(choices, value) {
		l.AddProblem(flag, value, "must be "+strings.Join(choices[:last], ", ")+" or "+choices[last])
	}
}

// fullName returns the names of a flag and of its environment variable: "--flag (VARIABLE)".
func (l *Loader) fullName(flag string) string {
	if variable := l.envVars[flag]; variable != "" {
		return fmt.Sprintf("--%s (%s)", flag, variable)
	}
	return "--" + flag
}

// originOf returns where the value of a flag came from, such as "in the environment".
func (l *Loader) originOf(flag string) string {
	return cmp.Or(l.origins[flag], onCommandLine)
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
	// A flag without a variable is no setting, even if it has the name of one, as --routing-key of the command correct has.
	if v, ok := l.fileValues[flag.Name]; ok && len(flag.Envs) > 0 {
		l.origins[flag.Name] = v.origin
		return v.text, nil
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
		l.texts[ctx.Value.Name] = text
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

// listMapper returns a kong mapper that appends the items of a flag to a slice. split divides the value into items.
func listMapper(split func(string) []string) kong.MapperFunc {
	return func(ctx *kong.DecodeContext, target reflect.Value) error {
		token, err := ctx.Scan.PopValue(ctx.Value.Name)
		if err != nil {
			return err
		}
		target.Set(reflect.AppendSlice(target, reflect.ValueOf(split(token.String()))))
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
