package sql

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path"
	"regexp"
	"strings"
	"testing"
)

// A database that has run a migration does not run it again, so a change of the file would never reach it. SHA256SUMS lists the migrations
// that somebody may have run. Only the last migration may be missing there, until it is released.
func TestMigrationsAreOnlyAdded(t *testing.T) {
	t.Parallel()
	frozen, err := os.ReadFile("migration/SHA256SUMS")
	if err != nil {
		t.Fatal(err)
	}
	var sums strings.Builder
	for _, name := range migrations {
		fmt.Fprintf(&sums, "%x  %s\n", sha256.Sum256(must(files.ReadFile(name))), path.Base(name))
	}
	if added, ok := strings.CutPrefix(sums.String(), string(frozen)); !ok {
		t.Errorf("a frozen migration was changed or removed (CONTRIBUTING.md). The checksums are\n%sinstead of\n%s", &sums, frozen)
	} else if strings.Count(added, "\n") > 1 {
		t.Errorf("these migrations are not in sql/migration/SHA256SUMS; join them, unless the earlier ones were released:\n%s", added)
	}
}

func TestPageOfMigrationsLeadsToTodaysDefinitions(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("migration/README.md")
	if err != nil {
		t.Fatal(err)
	}
	definition := regexp.MustCompile(`(?m)^(?:execute \$\$ )?create (?:or replace )?(?:constraint )?(function|view|trigger|table|index) (?:outbox\.)?(\w+)`)
	latest := map[string]string{} // the file, by the kind and the name of the object
	for _, name := range migrations[1:] {
		for _, match := range definition.FindAllStringSubmatch(render(name, templateData("outbox")), -1) {
			latest[match[1]+" `"+match[2]+"`"] = path.Base(name)
		}
	}
	for object, file := range latest {
		if row := fmt.Sprintf("| %s | [%s](%[2]s) |", object, file); !strings.Contains(string(page), row) {
			t.Errorf("add this row to sql/migration/README.md:\n%s", row)
		}
	}
}
