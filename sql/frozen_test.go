package sql

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path"
	"strings"
	"testing"
)

// A database that has run a migration does not run it again, so a change of the file would never reach it.
func TestMigrationsAreOnlyAdded(t *testing.T) {
	t.Parallel()
	want, err := os.ReadFile("migration/SHA256SUMS")
	if err != nil {
		t.Fatal(err)
	}
	var got strings.Builder
	for _, name := range migrations {
		text, err := files.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		fmt.Fprintf(&got, "%x  %s\n", sha256.Sum256(text), path.Base(name))
	}
	if added, ok := strings.CutPrefix(got.String(), string(want)); !ok {
		t.Errorf("an existing migration was changed or removed, which is allowed only before the first release (CONTRIBUTING.md). "+
			"The checksums are\n%sinstead of\n%s", &got, want)
	} else if added != "" {
		t.Errorf("append this to sql/migration/SHA256SUMS:\n%s", added)
	}
}
