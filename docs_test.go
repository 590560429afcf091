package main

import (
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// Each test that docs/guarantees.md names has to exist, in the package that the page names before it.
func TestPageOfGuaranteesNamesTests(t *testing.T) {
	packages := map[string][]string{} // the packages of each test
	function := regexp.MustCompile(`(?m)^func ((?:Test|Fuzz)\w+)\(`)
	err := filepath.WalkDir(".", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, "_test.go") {
			return err
		}
		text, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		tree, err := parser.ParseFile(token.NewFileSet(), path, text, parser.PackageClauseOnly)
		for _, found := range function.FindAllStringSubmatch(string(text), -1) {
			packages[found[1]] = append(packages[found[1]], strings.TrimSuffix(tree.Name.Name, "_test"), filepath.Base(filepath.Dir(path)))
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	page, err := os.ReadFile("docs/guarantees.md")
	if err != nil {
		t.Fatal(err)
	}
	count := 0
	for line := range strings.Lines(string(page)) {
		current := "" // the package that the line named last
		for _, found := range regexp.MustCompile("`([a-z_]+)`: |\\b((?:Test|Fuzz)[A-Z]\\w*)").FindAllStringSubmatch(line, -1) {
			if found[1] != "" {
				current = found[1]
				continue
			}
			count++
			if in := packages[found[2]]; len(in) == 0 || current != "" && !slices.Contains(in, current) {
				t.Errorf("there is no test %s in package %s", found[2], current)
			}
		}
	}
	if count < 50 {
		t.Errorf("the page names only %d tests", count)
	}
}

// docs/operations.md has to describe each metric. The page, the alerts and the dashboard must not contain others.
func TestPageOfMetrics(t *testing.T) {
	metric := regexp.MustCompile(`outbox_[a-z_]+`)
	read := func(paths ...string) (names []string) {
		for _, path := range paths {
			text, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			names = append(names, metric.FindAllString(strings.ReplaceAll(string(text), "outbox_relay.notify", ""), -1)...) // a setting
		}
		slices.Sort(names)
		return slices.Compact(names)
	}
	inCode := read("dispatcher/metrics.go", "relay/gauges.go", "relay/members.go")
	onPage := read("docs/operations.md")
	if len(inCode) < 15 {
		t.Errorf("only %d metrics in the code", len(inCode))
	}
	for _, name := range inCode {
		if !slices.Contains(onPage, name) {
			t.Errorf("the page lacks %s", name)
		}
	}
	for _, name := range slices.Concat(onPage, read("deploy/chart/alerts.yml", "deploy/dashboard.json")) {
		histogram := regexp.MustCompile("_(bucket|sum|count)$").ReplaceAllString(name, "")
		if !slices.Contains(inCode, name) && !slices.Contains(inCode, histogram) {
			t.Errorf("there is no metric %s", name)
		}
	}
}
