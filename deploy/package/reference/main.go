// Command reference writes the files that accompany the program into a folder. The man page, an example config file and the completion
// scripts are derived from the definition of the command line, so that they always match the program. The sub-folder doc gets the
// documentation and the licenses. Run it in the root of the repository:
//
//	go run ./deploy/package/reference FOLDER
//
// With --pages instead of a folder it writes the reference pages in docs/, which are committed. `make reference` does that.
package main

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/alecthomas/kong"

	"github.com/outbox-relay/outbox-relay/internal/config"
	"github.com/outbox-relay/outbox-relay/internal/operations/command"
)

func main() {
	if len(os.Args) != 2 {
		fmt.Fprintln(os.Stderr, "usage: reference FOLDER | --pages")
		os.Exit(2)
	}
	var err error
	if os.Args[1] == "--pages" {
		err = writePages()
	} else {
		err = write(os.Args[1])
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "reference:", err)
		os.Exit(1)
	}
}

// pages contains the functions that return the reference pages, by the path of the page in the repository.
var pages = map[string]func() ([]byte, error){
	"docs/reference-settings.md": settingsPage,
	"docs/reference-sql.md":      functionsPage,
}

// writePages replaces the reference pages in the repository.
func writePages() error {
	for path, content := range pages {
		text, err := content()
		if err != nil {
			return err
		}
		if err := writeFile(path, text); err != nil {
			return err
		}
	}
	return nil
}

// write writes all files into dir, and creates dir if it does not exist.
func write(dir string) error {
	files := map[string]func() ([]byte, error){
		"outbox-relay.1.gz":        compressedManPage,
		"doc/THIRD_PARTY_LICENSES": thirdPartyLicenses,
		"config.yaml":              exampleConfig,
		"completion.bash":          func() ([]byte, error) { return completion("bash") },
		"completion.zsh":           func() ([]byte, error) { return completion("zsh") },
		"completion.fish":          func() ([]byte, error) { return completion("fish") },
	}
	docs, err := shippedDocs(os.DirFS("."))
	for name, text := range docs {
		err = errors.Join(err, writeFile(filepath.Join(dir, "doc", name), text))
	}
	for name, content := range files {
		text, contentErr := content()
		err = errors.Join(err, contentErr, writeFile(filepath.Join(dir, name), text))
	}
	return err
}

// writeFile writes a file, and creates its folder if it does not exist.
func writeFile(path string, text []byte) error {
	return errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, text, 0o644)) //nolint:gosec // the files are public
}

// parser returns the parser of the program's command line. It reads no environment variables.
func parser(cli *command.CLI) (*kong.Kong, error) {
	settings := config.NewLoader(func(string) (string, bool) { return "", false })
	return settings.Parser(cli, kong.Name("outbox-relay"))
}

// completion returns the output of `outbox-relay completion SHELL`.
func completion(shell string) ([]byte, error) {
	k, err := parser(&command.CLI{})
	if err != nil {
		return nil, err
	}
	var out bytes.Buffer
	err = (&command.CompletionCommand{Shell: shell}).Run(&command.Env{Stdout: &out}, k)
	return out.Bytes(), err
}
