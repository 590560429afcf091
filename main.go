// Outbox-relay publishes the events of a PostgreSQL outbox table to RabbitMQ. This package parses the command line, handles signals and
// sets the exit code; internal/operations/command contains the commands.
package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/alecthomas/kong"

	"github.com/outbox-relay/outbox-relay/internal/config"
	"github.com/outbox-relay/outbox-relay/internal/connection"
	"github.com/outbox-relay/outbox-relay/internal/escape"
	"github.com/outbox-relay/outbox-relay/internal/operations/command"
)

// The exit codes of the program.
const (
	exitDone       = iota // the command is done, or was stopped by a signal
	exitFailed            // the command has failed
	exitWrongUsage        // the command line or a setting is wrong
)

func main() {
	os.Exit(run(context.Background(), os.Args[1:], os.LookupEnv, os.Stdin, os.Stdout, os.Stderr))
}

// run runs the command that args name, and returns the exit code.
func run(ctx context.Context, args []string, lookupEnv func(string) (string, bool),
	stdin io.Reader, stdout, stderr io.Writer,
) int {
	var cli command.CLI
	loader := config.NewLoader(lookupEnv)
	helpShown := false
	parser, err := loader.Parser(&cli,
		kong.Name("outbox-relay"),
		kong.Description("Publishes the events of a PostgreSQL outbox table to RabbitMQ."),
		kong.Writers(stdout, stderr),
		kong.ConfigureHelp(kong.HelpOptions{Compact: true}),
		kong.Exit(func(int) { helpShown = true }), // kong calls this only after --help
	)
	if err != nil {
		panic(err) // the tags of command.CLI are wrong
	}
	parsed, usageErr := parser.Parse(args)
	if helpShown {
		return exitDone
	}
	logOutput := stderr // the log has colors, so it escapes its values itself
	stdout, stderr = escape.Writer{Out: stdout}, escape.Writer{Out: stderr}
	if settingsErr := loader.Err(); usageErr != nil || settingsErr != nil {
		printUsageError(stderr, parsed, usageErr, settingsErr)
		return exitWrongUsage
	}

	ctx, stop := cancelOnSignal(ctx, stderr)
	defer stop()
	env := &command.Env{Stdin: stdin, Stdout: stdout, Stderr: stderr, LookupEnv: lookupEnv, Log: slog.New(slog.DiscardHandler)}
	isRelay := parsed.Command() == "run" // the only command that has a log, and that reloads its settings
	if isRelay {
		signal.Ignore(syscall.SIGPIPE) // so that the relay survives the end of the process that reads its log
		defer signal.Reset(syscall.SIGPIPE)
		logWriter := config.NewLogWriter(logOutput, func(lost int) {
			env.Log.Warn("log lines were lost: nobody read the log, or its disk was full", "lines", lost)
		})
		defer logWriter.Close()
		noColor, _ := lookupEnv("NO_COLOR")
		env.Log, env.LogLevels = cli.Run.Logger(logWriter, noColor != "")

		hangups := make(chan os.Signal, 1)
		signal.Notify(hangups, syscall.SIGHUP)
		defer signal.Stop(hangups)
		env.Hangups, env.ReloadSettings = hangups, func() (*config.Settings, error) { return reloadSettings(args, lookupEnv) }
	}
	for _, v := range config.FindUnknownVariables(os.Environ()) {
		if isRelay {
			env.Log.Warn("unknown environment variable is ignored", "variable", v.Name, "remedy", v.Advice)
		} else {
			fmt.Fprintf(stderr, "outbox-relay: warning: unknown environment variable %s is ignored; %s\n", v.Name, v.Advice)
		}
	}
	parsed.BindTo(ctx, (*context.Context)(nil))
	if err := parsed.Run(env); err != nil {
		if _, ok := errors.AsType[*command.UsageError](err); ok {
			printUsageError(stderr, parsed, err, nil)
			return exitWrongUsage
		}
		if isRelay {
			env.Log.Error("failed", "error", err)
		} else {
			fmt.Fprintf(stderr, "outbox-relay: %s\n", err)
		}
		return exitFailed
	}
	return exitDone
}

// reloadSettings reads the settings of `outbox-relay run` again, because the config file may have changed. The command line in args and the
// environment are the same as at the start.
func reloadSettings(args []string, lookupEnv func(string) (string, bool)) (*config.Settings, error) {
	var cli command.CLI
	loader := config.NewLoader(lookupEnv)
	parser, err := loader.Parser(&cli)
	if err != nil {
		return nil, err
	}
	_, err = parser.Parse(args)
	return &cli.Run.Settings, cmp.Or(loader.Err(), err)
}

// printUsageError prints usageErr, an error in the command line, with a hint such as "see outbox-relay list --help". Then it prints
// settingsErr, the problems with the settings. Either error may be nil. parsed is the parsed command line, which contains the command for the
// hint. It is nil if the command line could not be parsed.
func printUsageError(stderr io.Writer, parsed *kong.Context, usageErr, settingsErr error) {
	if parseErr, ok := errors.AsType[*kong.ParseError](usageErr); ok {
		parsed = parseErr.Context
	}
	if usageErr != nil {
		command := "outbox-relay"
		if parsed != nil && parsed.Selected() != nil {
			command = parsed.Selected().FullPath()
		}
		fmt.Fprintf(stderr, "outbox-relay: %s; see %s --help\n", connection.Redact(usageErr.Error()), command)
	}
	if settingsErr != nil {
		fmt.Fprintf(stderr, "outbox-relay: wrong settings:\n  %s\n", strings.ReplaceAll(settingsErr.Error(), "\n", "\n  "))
	}
}

// duplicateSignalInterval is the time after the first signal in which other signals are ignored, because they are probably copies of the
// first. For example, timeout(1) sends each signal twice. After Ctrl-C, the terminal sends one, and a parent process may forward another.
const duplicateSignalInterval = 300 * time.Millisecond

// cancelOnSignal returns a context that ends at the first SIGINT or SIGTERM, so that the command can finish its work. The second signal
// ends the process at once. The caller calls stop when the command is done, to end the handling of signals.
func cancelOnSignal(ctx context.Context, stderr io.Writer) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	done := make(chan struct{})
	var handler sync.WaitGroup
	handler.Go(func() {
		var firstAt time.Time // when the first signal came
		for {
			select {
			case <-done:
				return
			case s := <-signals:
				switch {
				case firstAt.IsZero():
					firstAt = time.Now()
					cancel(fmt.Errorf("received signal %s", s))
				case time.Since(firstAt) > duplicateSignalInterval:
					time.AfterFunc(time.Second, func() { os.Exit(exitFailed) }) // in case printing blocks because nobody reads stderr
					fmt.Fprintf(stderr, "outbox-relay: %s again, exiting at once\n", s)
					os.Exit(exitFailed)
				}
			}
		}
	})
	return ctx, func() {
		signal.Stop(signals)
		close(done)
		handler.Wait()
		cancel(nil)
	}
}
