package integration_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"
)

// olderRevision is the git revision from which the test upgrades. Its schema has version 5. After a release this should be its tag.
const olderRevision = "f3f34b3"

// older is the relay of olderRevision.
var older variant = sync.OnceValues(func() (string, error) {
	dir := filepath.Join(filepath.Dir(binary), "older")
	path := filepath.Join(dir, "outbox-relay")
	if err := os.Mkdir(dir, 0o755); err != nil {
		return "", err
	}
	out, err := exec.Command("sh", "-euc", `git -C .. archive "$1" | tar -x -C "$2"; cd "$2"; go build -o outbox-relay .`, "sh", olderRevision, dir).CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("building the relay of revision %s, which needs the whole history of the repository: %w\n%s", olderRevision, err, out)
	}
	return path, nil
})

// An upgrade as docs/operations.md describes it, while events flow: first the schema, then one relay after another.
//
//test:slow builds an older revision
func TestUpgradeWithoutAPause(t *testing.T) {
	t.Parallel()
	o := newEmptyOutbox(t, "outbox")
	before := o.running(older)
	if code, said := before.run("migrate"); code != 0 {
		t.Fatal(said)
	}
	c, l := o.consume(), newLedger()
	relays := []*process{before.relay().ready(), before.relay().ready()}
	stop := o.stream(l, 2, 50*time.Millisecond)
	flows := func() {
		t.Helper()
		seen := c.events()
		o.eventually("events flow", func() bool { return c.events() > seen+100 })
	}
	flows()

	if code, said := o.run("run", "--http-addr="); code != 1 || !strings.Contains(said, "run `outbox-relay migrate`") {
		t.Errorf("the new relay on the older schema: exit code %d and %s", code, said)
	}
	if code, said := o.run("migrate"); code != 0 {
		t.Fatal(said)
	}
	flows()
	for i := range relays {
		relays[i].stop()
		relays[i] = o.relay().ready()
		flows()
	}
	stop()
	o.reconcile(l, c)
	o.nobodyPays(false)
	for _, relay := range relays {
		relay.stop()
	}
}
