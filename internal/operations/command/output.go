package command

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"text/tabwriter"

	"github.com/dustin/go-humanize/english"

	"github.com/outbox-relay/outbox-relay/internal/connection"
	"github.com/outbox-relay/outbox-relay/internal/setup"
)

// noOutboxText is the output of a command if the patterns match nothing.
const noOutboxText = "no schema matches yet; to create an outbox: outbox-relay migrate --outbox NAME"

func formatOutboxCount(n int) string { return english.Plural(n, "outbox", "") }

func formatEventCount(n int64) string { return english.Plural(int(n), "event", "") }

// suggest returns the beginning of a command line that runs a command on this outbox.
func (o *outbox) suggest(command string) string {
	return setup.AddOutboxFlag("outbox-relay "+command, o.name, o.schema)
}

// printDatabase prints a line that names the server and the database, so that nobody takes staging for production. For many outboxes it
// prints nothing, because they are chosen by their names.
func printDatabase(w io.Writer, outboxes []*outbox) {
	if len(outboxes) == 1 && !outboxes[0].isOneOfMany {
		fmt.Fprintln(w, "database", connection.NameDatabase(outboxes[0].connConfig))
	}
}

// printDatabaseOnTerminal calls printDatabase with standard error, if that is a terminal. It is for commands whose output scripts may read.
func printDatabaseOnTerminal(env *Env, outboxes []*outbox) {
	if isTerminal(env.Stderr) {
		printDatabase(env.Stderr, outboxes)
	}
}

// label returns "NAME: " if the outbox is one of many, and otherwise nothing.
func (o *outbox) label() string {
	if !o.isOneOfMany {
		return ""
	}
	return replaceControls(o.name) + ": "
}

// progress prints what happens to outboxes while a command works on them. Several goroutines may use it.
type progress struct {
	w     io.Writer
	total int
	done  atomic.Int64
	mu    sync.Mutex // for w
}

// print prints text. For one of many outboxes, each line begins like "[12/200] tenant_a: ".
func (p *progress) print(o *outbox, text string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for line := range strings.Lines(text) {
		if o.isOneOfMany {
			fmt.Fprintf(p.w, "[%d/%d] ", p.done.Load(), p.total)
		}
		fmt.Fprintln(p.w, o.label()+strings.TrimSuffix(line, "\n"))
	}
}

// printResult counts the outbox as done, and prints text.
func (p *progress) printResult(o *outbox, text string) {
	p.done.Add(1)
	p.print(o, text)
}

// finish prints the results if the output format is JSON, and returns checkFailures. For many outboxes the document is
// {"outboxes": [{"name": ..., "result": ..., "error": ...}]}, and otherwise only the result.
func finish[T any](env *Env, format Output, f *OutboxFlags, outboxes []*outbox, results []*T) (err error) {
	type item struct {
		Name   string `json:"name"`
		Result *T     `json:"result"`
		Error  string `json:"error,omitempty"`
	}
	items := make([]item, len(outboxes))
	for i, o := range outboxes {
		if items[i] = (item{Name: o.name, Result: results[i]}); o.err != nil {
			items[i].Error = o.err.Error()
		}
	}
	if format.isJSON() && f.IsMany {
		err = json.NewEncoder(env.Stdout).Encode(map[string]any{"outboxes": items})
	} else if format.isJSON() && results[0] != nil {
		err = json.NewEncoder(env.Stdout).Encode(results[0])
	}
	return errors.Join(checkFailures(outboxes), err)
}

// checkFailures returns an error if an outbox has failed. If there are many, it has a line with the name of each that has.
func checkFailures(outboxes []*outbox) error {
	var lines []string
	for _, o := range outboxes {
		if !o.isOneOfMany {
			return o.err
		} else if o.err != nil {
			lines = append(lines, o.label()+o.err.Error())
		}
	}
	if lines == nil {
		return nil
	}
	return fmt.Errorf("%d of %s failed:\n%s", len(lines), formatOutboxCount(len(outboxes)), strings.Join(lines, "\n"))
}

// table collects rows of many outboxes. If there are many, its first column names the outbox.
type table struct {
	header string // the names of the columns, with tabs between them
	rows   []string
}

// add adds a row. It replaces control characters in the cells.
func (t *table) add(o *outbox, cells ...any) {
	if o.isOneOfMany {
		cells = slices.Insert(cells, 0, any(o.name))
	}
	texts := make([]string, len(cells))
	for i, cell := range cells {
		texts[i] = replaceControls(fmt.Sprint(cell))
	}
	t.rows = append(t.rows, strings.Join(texts, "\t"))
}

// print prints the table. If it has no rows, it prints ifEmpty, unless that is only because all outboxes have failed.
func (t *table) print(w io.Writer, outboxes []*outbox, ifEmpty string) {
	if len(t.rows) == 0 {
		if len(outboxes) == 0 || slices.ContainsFunc(outboxes, func(o *outbox) bool { return o.err == nil }) {
			fmt.Fprintln(w, ifEmpty)
		}
		return
	}
	columns := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	if outboxes[0].isOneOfMany {
		fmt.Fprint(columns, "OUTBOX\t")
	}
	fmt.Fprintf(columns, "%s\n%s\n", t.header, strings.Join(t.rows, "\n"))
	_ = columns.Flush()
}

// orEmpty returns *text, or "" if text is nil.
func orEmpty(text *string) string {
	if text == nil {
		return ""
	}
	return *text
}

// replaceControls replaces control characters, such as line breaks and escape sequences, by dots, so that data from the table can't change
// the terminal or the layout.
func replaceControls(text string) string {
	return strings.Map(func(r rune) rune {
		if r < ' ' || r >= 0x7f && r < 0xa0 {
			return '·'
		}
		return r
	}, text)
}

// truncate shortens text to at most n characters, and ends it with an ellipsis if characters are missing.
func truncate(text string, n int) string {
	if runes := []rune(text); len(runes) > n {
		return string(runes[:n-1]) + "…"
	}
	return text
}
