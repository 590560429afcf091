package crash

import (
	"fmt"
	"io"
	"math"
	"strings"
	"sync"
	"time"

	"github.com/outbox-relay/outbox-relay/lab/kit"
)

// report prints the output of the laboratory. Its methods may be called by any goroutine.
type report struct {
	mu    sync.Mutex
	out   io.Writer
	began time.Time
}

func (r *report) printf(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	fmt.Fprintf(r.out, format+"\n", args...)
}

func (r *report) printKill(s *experiment, pid int, what string, p point) {
	r.printf("  %5.1f s   SIGKILL %-7d %-8s %-28s %s", time.Since(r.began).Seconds(), pid, what, s.scheme, p)
}

const introduction = `
In each row two customers order, and a process is killed with SIGKILL while it serves both. What was killed starts again. One
customer is a program: without an answer it orders again, under the same number. The other is a person, who first looks for
the order, and orders again only if it is not there. The numbers are what is left in the end: 1+0 is one for the program, none
for the person.
`

// table prints the table of results, and returns a sentence for each row that differs from the prediction.
func (r *report) table(left map[scheme]map[point]figures) (wrong []string) {
	text, wrong := tableOf(left)
	r.printf("%s\n%s", introduction, text) // printf adds an empty line, because text already ends with a line break
	return wrong
}

// tableOf returns the table of results, and a sentence for each row that differs from the prediction.
func tableOf(left map[scheme]map[point]figures) (table string, wrong []string) {
	var b strings.Builder
	b.WriteString("                                  order   outbox  deli-   effects, inbox:\n")
	b.WriteString("                                  created record  veries  without with\n")
	for _, s := range schemes {
		if left[s] == nil {
			continue
		}
		fmt.Fprintf(&b, "\n%s\n", s)
		for _, p := range points {
			got, predicted := left[s][p], predictions[s][p]
			why := predicted.why
			if got != predicted.figures {
				why = "NOT AS PREDICTED, which is " + predicted.row(s)
				wrong = append(wrong, fmt.Sprintf("%s, %s: %s instead of %s", s, p, got.row(s), predicted.row(s)))
			}
			fmt.Fprintf(&b, "  %-32s%s   %s\n      %s\n", p, got.row(s), got.verdict(), why)
		}
	}
	return b.String(), wrong
}

func (f figures) row(s scheme) string {
	records := f.records.String()
	if !s.hasOutbox() && f.records == neither {
		records = "-"
	}
	return fmt.Sprintf("%-8s%-8s%-8s%-8s%-5s", f.orders, records, f.deliveries, f.effects, f.once)
}

func (p pair) String() string { return fmt.Sprintf("%d+%d", p[program], p[person]) }

func (r *report) costs(experiments []*experiment, costs map[*experiment]*cost) {
	var b strings.Builder
	b.WriteString("What it costs, measured side by side\n\n")
	b.WriteString("                                   from COMMIT sent to consumed    statements a minute\n")
	b.WriteString("                                          p50          p99         while nobody orders\n")
	for _, s := range experiments {
		c := costs[s]
		statements := "not counted"
		if !math.IsNaN(c.statements) {
			statements = fmt.Sprintf("%.0f", c.statements)
		}
		fmt.Fprintf(&b, "  %-30s %9.1f ms %9.1f ms        %12s\n", s.label(), kit.Milliseconds(kit.Percentile(c.latencies, 50)),
			kit.Milliseconds(kit.Percentile(c.latencies, 99)), statements)
	}
	b.WriteString(`  * its message may come before the COMMIT; then the consumer finds no order

  The quicker the polling, the more statements it costs. A relay that is notified leaves the database alone until a commit
  wakes it: these statements are its fallback scan, every 5 s, and housekeeping. Tailing the log needs no statements, but the
  server has to keep the log until it is read. A dual write is quick, and wrong.`)
	r.printf("%s", b.String())
}

func (s *experiment) label() string {
	switch s.scheme {
	case polled:
		return fmt.Sprintf("%s every %s", s.scheme, s.interval)
	case messageFirst:
		return string(s.scheme) + " *"
	}
	return string(s.scheme)
}
