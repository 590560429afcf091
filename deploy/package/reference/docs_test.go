package main

import (
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var codeBlock = regexp.MustCompile("(?s)```.*?```")

// Each link must lead to a shipped file, and to a heading in it if it names one.
func TestShippedDocsHaveNoDeadLinks(t *testing.T) {
	files, err := shippedDocs(os.DirFS("../../.."))
	if err != nil {
		t.Fatal(err)
	}
	relativeLink, count := regexp.MustCompile(`\]\(([^):#\s]*)(?:#([^)]*))?\)`), 0
	for name, text := range files {
		if path.Ext(name) != ".md" {
			continue
		}
		for _, link := range relativeLink.FindAllStringSubmatch(codeBlock.ReplaceAllString(string(text), ""), -1) {
			count++
			target := name
			if link[1] != "" {
				target = path.Join(path.Dir(name), link[1])
			}
			if page, ok := files[target]; !ok {
				t.Errorf("%s links to %s, which is not shipped", name, target)
			} else if link[2] != "" && !slices.Contains(anchors(string(page)), link[2]) {
				t.Errorf("%s links to %s, which has no heading #%s", name, target, link[2])
			}
		}
	}
	if count < 50 {
		t.Errorf("found only %d links", count)
	}
	for _, name := range []string{"sql/grants.sql", "deploy/chart/alerts.yml", "deploy/dashboard.json"} {
		if files[name] == nil {
			t.Errorf("%s is not shipped, because no page links to it", name)
		}
	}
}

// anchors returns the anchors that GitHub derives from the headings of a page.
func anchors(page string) (names []string) {
	punctuation := regexp.MustCompile(`[^\pL\pN_ -]`)
	for _, heading := range regexp.MustCompile(`(?m)^#+ (.*)`).FindAllStringSubmatch(codeBlock.ReplaceAllString(page, ""), -1) {
		names = append(names, strings.ReplaceAll(punctuation.ReplaceAllString(strings.ToLower(heading[1]), ""), " ", "-"))
	}
	return names
}
