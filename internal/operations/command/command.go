// Package command implements the commands of outbox-relay, with one type for each command. The fields of a type define its flags, which
// kong (github.com/alecthomas/kong) parses; its Run method does the work. The package parses no settings and handles no signals itself:
// package config and main do.
package command

import (
	"cmp"
	"io"
	"log/slog"
	"os"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox-relay/outbox-relay/internal/config"
	"github.com/outbox-relay/outbox-relay/internal/connection"
	"github.com/outbox-relay/outbox-relay/sql"
)

// CLI is the command line of outbox-relay.
type CLI struct {
	Run     RunCommand     `cmd:"" help:"Relay events from the outbox to RabbitMQ until stopped."`
	Migrate MigrateCommand `cmd:"" help:"Create the outbox schema in the database, or upgrade it."`
	Status  StatusCommand  `cmd:"" help:"Show the number of events in each status, and the connected relays."`
	List    ListCommand    `cmd:"" help:"List events, for example those that are waiting, FAILED or DEAD."`
	Show    ShowCommand    `cmd:"" help:"Show everything about one event: its data, its failed attempts, and what will happen next."`

	Redeliver RedeliverCommand `cmd:"" help:"Send events again, with the same ids; or send those at once that wait for their destination."`
	Correct   CorrectCommand   `cmd:"" help:"Change the exchange, routing key, headers or properties of FAILED, DEAD or held events, which keep their position."`
	Discard   DiscardCommand   `cmd:"" help:"Give up events, so that they are never sent."`
	Pause     PauseCommand     `cmd:"" help:"Stop sending the events of one type, or all events, until resume."`
	Resume    ResumeCommand    `cmd:"" help:"End a pause."`
	Prune     PruneCommand     `cmd:"" help:"Delete old PUBLISHED and DISCARDED events now; the relay also does this by itself."`

	Doctor DoctorCommand `cmd:"" help:"Find problems that stop or delay events, and say how to fix them."`

	Enqueue EnqueueCommand `cmd:"" help:"Add one event to the outbox, and print its id."`
	Version VersionCommand `cmd:"" help:"Print the version."`

	Completion CompletionCommand `cmd:"" help:"Print a completion script for bash, zsh or fish."`
}

// Env is the environment that main passes to a command.
type Env struct {
	Stdin          io.Reader
	Stdout, Stderr io.Writer
	LookupEnv      func(string) (string, bool)
	Log            *slog.Logger   // discards all lines if the command has no log settings
	LogLevels      *config.Levels // can change the levels of Log; nil if the command has no log settings

	// The relay reads its settings again when it receives SIGHUP. These fields are nil for all commands except run.
	Hangups        <-chan os.Signal                 // receives each SIGHUP
	ReloadSettings func() (*config.Settings, error) // reads the config file again, and returns the new settings
}

// Output selects the output format of a command.
type Output struct {
	Output string `name:"output" default:"text" placeholder:"FORMAT" help:"Output format: text for people, json for scripts."`
}

// AfterApply checks the output format. Kong calls it after parsing.
func (o *Output) AfterApply(l *config.Loader) error {
	l.CheckOneOf("output", o.Output, "text", "json")
	return nil
}

// isJSON reports whether the output format is JSON.
func (o *Output) isJSON() bool { return o.Output == "json" }

// text returns the writer for output that is meant for people. It discards that output if the format is JSON.
func (o *Output) text(env *Env) io.Writer {
	if o.isJSON() {
		return io.Discard
	}
	return env.Stdout
}

// singleConnConfig converts the configuration of a pool to that of a single connection. The connection does not prepare statements, so that
// it also works through a pooler in transaction mode. If err is not nil, it is returned unchanged. So the two results of a function such as
// [config.Source.PoolConfig] can be passed on without a check.
func singleConnConfig(poolConfig *pgxpool.Config, err error) (*pgx.ConnConfig, error) {
	if err != nil {
		return nil, err
	}
	c := poolConfig.ConnConfig
	c.ConnectTimeout = cmp.Or(c.ConnectTimeout, connection.Timeout)
	c.DefaultQueryExecMode = pgx.QueryExecModeExec
	return c, nil
}

// UsageError is a mistake in the command line that is noticed only while the command runs. The program then ends with exit code 2, as after
// other mistakes in the command line.
type UsageError struct{ text string }

func (e *UsageError) Error() string { return e.text }

func isMissingPrivilege(err error) bool { return sql.ErrorCode(err) == "42501" } // insufficient_privilege
