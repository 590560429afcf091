package main

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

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
	inCode := read("dispatcher/metrics.go", "relay/gauges.go")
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

// The tests that integration_test/README.md names for the promises must exist.
func TestPageOfPromisesNamesExistingTests(t *testing.T) {
	var code strings.Builder
	for _, pattern := range []string{"*/*_test.go", "integration_test/*/*_test.go"} {
		paths, _ := filepath.Glob(pattern)
		for _, path := range paths {
			text, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			code.Write(text)
		}
	}
	page, err := os.ReadFile("integration_test/README.md")
	if err != nil {
		t.Fatal(err)
	}
	names := regexp.MustCompile(`Test[A-Z]\w+`).FindAllString(string(page), -1)
	if len(names) == 0 {
		t.Error("the page names no tests")
	}
	for _, name := range names {
		if !strings.Contains(code.String(), "func "+name+"(") {
			t.Errorf("there is no %s", name)
		}
	}
}
