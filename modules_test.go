package main

import (
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const modulePath = "github.com/outbox-relay/outbox-relay"

// A service that adds outbox or inbox gets only modules that the package imports, and needs no newer Go than pgx does.
func TestLibrariesRequireOnlyWhatTheyImport(t *testing.T) {
	for _, dir := range []string{"outbox", "inbox"} {
		imported := strings.Fields(runGo(t, dir, "list", "-deps", "-f", "{{with .Module}}{{.Path}}{{end}}", "."))
		if slices.Contains(imported, modulePath) {
			t.Errorf("%s imports the relay's module", dir)
		}
		graph := runGo(t, dir, "mod", "graph")
		for _, required := range findInFile(t, dir+"/go.mod", `(\S+) v\d`) {
			comesWithPgx := regexp.MustCompile(`/pgx/v5@\S+ ` + regexp.QuoteMeta(required) + "@").MatchString(graph)
			if !comesWithPgx && !slices.Contains(imported, required) {
				t.Errorf("%s requires %s, but does not import it", dir, required)
			}
		}
		versions := strings.Fields(runGo(t, dir, "list", "-f", "{{.Module.GoVersion}}", ".", "github.com/jackc/pgx/v5"))
		if versions[0] != versions[1] {
			t.Errorf("%s needs Go %s, but pgx needs %s", dir, versions[0], versions[1])
		}
		runGo(t, dir, "vet", "./...") // compiles with the module's own versions, and finds functions that its version of Go lacks
	}
}

// A service that runs the relay itself does not get the code of the commands.
func TestRelayImportsNoCommands(t *testing.T) {
	imported := strings.Fields(runGo(t, "relay", "list", "-deps", "."))
	for _, name := range []string{"internal/operations/admin", "internal/operations/doctor"} {
		if slices.Contains(imported, modulePath+"/"+name) {
			t.Errorf("package relay imports %s", name)
		}
	}
}

// Modules that import package relay ignore the replace lines of go.mod, so the required versions must be those of the last release.
func TestLibrariesHaveTheVersionOfTheRelease(t *testing.T) {
	release := "0.1.0" // until there is one
	headings := findInFile(t, "CHANGELOG.md", `\n## (\S+)`)
	if i := slices.IndexFunc(headings, func(heading string) bool { return heading != "Unreleased" }); i >= 0 {
		release = headings[i]
	}
	if got := findInFile(t, "go.mod", modulePath+`/\w+ v(\S+)`); !slices.Equal(got, []string{release, release}) {
		t.Errorf("go.mod requires inbox and outbox in the versions %q, want %s", got, release)
	}
}

// runGo runs the go command in a folder, and returns its standard output.
func runGo(t *testing.T, dir string, args ...string) string {
	t.Helper()
	var stderr strings.Builder
	cmd := exec.CommandContext(t.Context(), "go", args...)
	cmd.Dir, cmd.Stderr = dir, &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s in %s: %v\n%s", cmd, dir, err, &stderr)
	}
	return string(out)
}

// findInFile returns the first group of each match of pattern. It fails the test if there is no match.
func findInFile(t *testing.T, path, pattern string) (groups []string) {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(string(text), -1) {
		groups = append(groups, match[1])
	}
	if len(groups) == 0 {
		t.Fatalf("nothing in %s matches %s", path, pattern)
	}
	return groups
}
