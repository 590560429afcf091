package command

import (
	"fmt"
	"io"
	"strings"

	"github.com/alecthomas/kong"
)

// CompletionCommand prints a script with which a shell completes the commands and flags of the program. There are completion libraries for
// kong, but their scripts start the program at each press of the Tab key, and use bash emulation in zsh.
type CompletionCommand struct {
	Shell string `arg:"" enum:"bash,zsh,fish" help:"bash, zsh or fish. For bash: source <(outbox-relay completion bash)."`
}

// Run prints the script.
func (c *CompletionCommand) Run(env *Env, app *kong.Kong) error {
	write := map[string]func(io.Writer, *kong.Application) error{"bash": writeBash, "zsh": writeZsh, "fish": writeFish}[c.Shell]
	return write(env.Stdout, app.Model)
}

// flagsOf returns the flags of a command, each with its two dashes.
func flagsOf(command *kong.Node) []string {
	flags := []string{"--help"}
	for _, flag := range command.Flags {
		flags = append(flags, "--"+flag.Name)
	}
	return flags
}

func commandNames(app *kong.Application) []string {
	var names []string
	for _, command := range app.Children {
		names = append(names, command.Name)
	}
	return names
}

func writeBash(w io.Writer, app *kong.Application) error {
	fmt.Fprint(w, "_outbox_relay() {\n  local words=\n  case ${COMP_WORDS[1]} in\n")
	for _, command := range app.Children {
		fmt.Fprintf(w, "    %s) words='%s' ;;\n", command.Name, strings.Join(flagsOf(command), " "))
	}
	_, err := fmt.Fprintf(w, `  esac
  [ "$COMP_CWORD" -eq 1 ] && words='%s'
  COMPREPLY=($(compgen -W "$words" -- "${COMP_WORDS[COMP_CWORD]}"))
}
complete -o default -F _outbox_relay outbox-relay
`, strings.Join(commandNames(app), " "))
	return err
}

func writeZsh(w io.Writer, app *kong.Application) error {
	fmt.Fprint(w, "#compdef outbox-relay\n_outbox_relay() {\n  local -a commands flags\n  commands=(\n")
	for _, command := range app.Children {
		fmt.Fprintf(w, "    %s\n", shellQuote(command.Name+":"+strings.ReplaceAll(command.Help, ":", `\:`)))
	}
	fmt.Fprint(w, "  )\n  if (( CURRENT == 2 )); then\n    _describe command commands\n    return\n  fi\n  case $words[2] in\n")
	for _, command := range app.Children {
		fmt.Fprintf(w, "    %s) flags=(%s) ;;\n", command.Name, strings.Join(flagsOf(command), " "))
	}
	_, err := fmt.Fprint(w, `  esac
  if [[ $PREFIX == -* ]]; then
    compadd -- $flags
  else
    _files
  fi
}
compdef _outbox_relay outbox-relay
`)
	return err
}

func writeFish(w io.Writer, app *kong.Application) error {
	for _, command := range app.Children {
		fmt.Fprintf(w, "complete -c outbox-relay -n __fish_use_subcommand -f -a %s -d %s\n", command.Name, shellQuote(command.Help))
		for _, flag := range command.Flags {
			valueOption := ""
			if !flag.IsBool() {
				valueOption = " -r" // the flag needs a value
			}
			fmt.Fprintf(w, "complete -c outbox-relay -n '__fish_seen_subcommand_from %s' -l %s%s -d %s\n",
				command.Name, flag.Name, valueOption, shellQuote(flag.Help))
		}
	}
	return nil
}

// shellQuote puts text into single quotes for any of the shells. A single quote in text becomes a typographic apostrophe, because each
// shell escapes quotes differently.
func shellQuote(text string) string { return "'" + strings.ReplaceAll(text, "'", "’") + "'" }
