package main

import (
	"os"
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
