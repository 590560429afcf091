// Package integration_test runs the relay's binary, as a process of its own, between a real PostgreSQL and a real RabbitMQ,
// and holds what was committed against what was consumed. `make test PACKAGES=./integration_test/` gives it servers.
//
// Each test has a database and a vhost of its own.
package integration_test

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// binary is the path of the relay, built with the race detector where the tests are. It kills itself where OUTBOX_FAILPOINT says so.
var binary string

// variant is another build of the relay, made when it is first asked for.
type variant = func() (path string, err error)

func newVariant(name string, flags ...string) variant {
	return sync.OnceValues(func() (string, error) {
		path := binary + "-" + name
		return path, build(path, flags...)
	})
}

func TestMain(m *testing.M) {
	flag.Parse()
	dir, err := os.MkdirTemp("", "outbox-relay-")
	if err == nil {
		binary = filepath.Join(dir, "outbox-relay")
		err = build(binary, append(detector(), "-tags=failpoints")...)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "building the relay:", err)
		os.Exit(1)
	}
	code := m.Run()
	if code == 0 {
		if err := stacktest.FindLeaks(); err != nil {
			fmt.Fprintln(os.Stderr, "goroutines left:", err)
			code = 1
		}
	}
	_ = os.RemoveAll(dir)
	os.Exit(code)
}

func detector() []string {
	if race {
		return []string{"-race"}
	}
	return nil
}

func build(path string, flags ...string) error {
	args := append([]string{"build", "-ldflags=-w", "-o", path}, flags...) // linking is faster without DWARF
	out, err := exec.Command("go", append(args, "..")...).CombinedOutput()
	if err != nil {
		return fmt.Errorf("%w\n%s", err, out)
	}
	return nil
}
