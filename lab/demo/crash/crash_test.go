package crash

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/outbox-relay/outbox-relay/lab/build"
)

// outboxRelay and workerProgram are the paths of the programs.
var outboxRelay, workerProgram string

func TestMain(m *testing.M) {
	dir, err := os.MkdirTemp("", "outbox-crash-test-")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	outboxRelay = filepath.Join(dir, "outbox-relay")
	workerProgram = filepath.Join(dir, "demo")
	if err := build.Relay(context.Background(), outboxRelay); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	if out, err := exec.Command("go", "build", "-o", workerProgram, "..").CombinedOutput(); err != nil {
		fmt.Fprintf(os.Stderr, "building the demo: %v\n%s", err, out)
		os.Exit(1)
	}
	goleak.VerifyTestMain(m, goleak.Cleanup(func(code int) {
		_ = os.RemoveAll(dir)
		os.Exit(code)
	}))
}

// screen saves the output, and calls onKill after the first kill.
type screen struct {
	mu     sync.Mutex
	text   bytes.Buffer
	onKill func()
}

func (s *screen) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.onKill != nil && bytes.Contains(p, []byte("SIGKILL")) {
		s.onKill()
		s.onKill = nil
	}
	return s.text.Write(p)
}

// Two laboratories run at the same time. One is stopped while it kills processes.
func TestEveryCellIsAsPredictedAndNothingIsLeft(t *testing.T) {
	tmp := t.TempDir()
	for _, dir := range []string{tmp, filepath.Dir(tmp)} {
		if err := os.Chmod(dir, 0o711); err != nil { // because PostgreSQL runs as another user
			t.Fatal(err)
		}
	}
	t.Setenv("TMPDIR", tmp)
	stopping, stop := context.WithCancel(t.Context())
	defer stop()
	experiment := func(ctx context.Context, s *screen) func() error {
		done := make(chan error, 1)
		go func() {
			done <- Run(ctx, Options{Relay: outboxRelay, Worker: workerProgram, Window: 2 * time.Second, Out: s})
		}()
		return func() error { return <-done }
	}
	var own, stopped screen
	stopped.onKill = stop
	ends := []func() error{experiment(t.Context(), &own), experiment(stopping, &stopped)}
	for i, s := range []*screen{&own, &stopped} {
		if err := ends[i](); err != nil {
			t.Error(err)
		}
		t.Log(s.text.String())
	}

	for s, wants := range map[*screen][]string{
		&own:     {documentedTable(t), "outbox, log tailed   ", "Every cell is as predicted."},
		&stopped: {"Asked to stop."},
	} {
		for _, want := range append(wants, "Stopped. No process, file or table of the demo is left.") {
			if !strings.Contains(s.text.String(), want) {
				t.Errorf("not shown: %s", want)
			}
		}
	}
	if files, _ := filepath.Glob(tmp + "/*"); len(files) > 0 {
		t.Errorf("files are left: %s", files)
	}
	links, _ := filepath.Glob("/proc/[0-9]*/exe")
	for _, link := range links {
		if program, _ := os.Readlink(link); program == outboxRelay || program == workerProgram {
			t.Errorf("a process is left: %s", link)
		}
	}
}

// documentedTable returns the table in docs/pattern.md.
func documentedTable(t *testing.T) string {
	t.Helper()
	text, err := os.ReadFile("../../../docs/pattern.md")
	if err != nil {
		t.Fatal(err)
	}
	_, table, _ := strings.Cut(string(text), "<!-- the crash laboratory's table -->\n```text\n")
	table, _, found := strings.Cut(table, "```\n")
	if !found {
		t.Fatal("docs/pattern.md shows no table")
	}
	return table
}

// asPredicted returns results that are equal to the predictions.
func asPredicted() map[scheme]map[point]figures {
	left := map[scheme]map[point]figures{}
	for s, rows := range predictions {
		left[s] = map[point]figures{}
		for p, predicted := range rows {
			left[s][p] = predicted.figures
		}
	}
	return left
}

func TestTheDocumentedTableIsThePredictedOne(t *testing.T) {
	table, wrong := tableOf(asPredicted())
	if len(wrong) > 0 {
		t.Error(wrong)
	}
	if got := documentedTable(t); got != table {
		t.Errorf("docs/pattern.md has\n%s\nwhere the laboratory prints\n%s", got, table)
	}
}

func TestAnyOtherFigureIsToldOf(t *testing.T) {
	for s, rows := range predictions {
		for p := range rows {
			for i := range 5 {
				left := asPredicted()
				f := left[s][p]
				[]*pair{&f.orders, &f.records, &f.deliveries, &f.effects, &f.once}[i][person]++
				left[s][p] = f
				table, wrong := tableOf(left)
				if len(wrong) != 1 || !strings.HasPrefix(wrong[0], string(s)+", "+string(p)) || !strings.Contains(table, "NOT AS PREDICTED") {
					t.Errorf("%s, %s, figure %d: %q", s, p, i, wrong)
				}
			}
		}
	}
}

func TestDualWritesLoseOrInventWhereverTheyAreKilledAndOutboxesNowhere(t *testing.T) {
	for s, rows := range predictions {
		if len(rows) != len(points) {
			t.Errorf("%s has %d rows", s, len(rows))
		}
		for p, row := range rows {
			wrong := row.verdict() == "LOST" || row.verdict() == "INVENTED"
			if want := !s.hasOutbox() && p != noCrash; wrong != want {
				t.Errorf("%s, %s: %s", s, p, row.verdict())
			}
			if s.hasOutbox() && (row.orders != one || row.once != one) {
				t.Errorf("%s, %s: %v orders, %v effects", s, p, row.orders, row.once)
			}
		}
	}
}
