package main

import (
	"strings"
	"testing"
)

func TestLicensesOfLinkedModules(t *testing.T) {
	text, err := thirdPartyLicenses()
	if err != nil {
		t.Fatal(err)
	}
	for part, want := range map[string]bool{
		"== github.com/jackc/pgx/v5 v":      true,
		"Jack Christensen":                  true,
		"== github.com/jackc/puddle/v2 v":   true, // an indirect dependency
		"-- NOTICE":                         true,
		"Go's runtime and standard library": true,
		"== github.com/chromedp/chromedp v": false, // only tests import it
	} {
		if got := strings.Contains(string(text), part); got != want {
			t.Errorf("the licenses contain %q: %t, want %t", part, got, want)
		}
	}
	if _, err := readLicenses(module{Path: "example.com/bare", Dir: t.TempDir()}, []string{"."}); err == nil {
		t.Error("a module without a license was accepted")
	}
}
