package orders

import (
	"fmt"
	"io"
	"os/exec"
	"time"

	"golang.org/x/text/language"
	"golang.org/x/text/message"

	"github.com/outbox-relay/outbox-relay/internal/connection"
	"github.com/outbox-relay/outbox-relay/lab/child"

	"github.com/outbox-relay/outbox-relay/lab/kit"
)

const publishedTotal, wakeupsTotal = "outbox_published_total", "outbox_wakeups_total"

// report prints the output of the demo. Only one goroutine may use it.
type report struct {
	out     io.Writer
	wakeups int // of the relay, until the previous line
}

func (r *report) printf(format string, args ...any) { fmt.Fprintf(r.out, format+"\n", args...) }

func (r *report) printStarting(p endpoints) {
	if !p.sharedDatabase || !p.sharedBroker {
		r.printf("Starting throwaway servers, a few seconds ...")
	}
	if p.sharedDatabase {
		r.printf("PostgreSQL is yours, of DATABASE_URL")
	}
	if p.sharedBroker {
		r.printf("RabbitMQ is yours, of AMQP_URL")
	}
}

func (r *report) printSetup(p endpoints, relay *child.Relay) {
	r.printf("outbox-relay run is up as process %d, %s/metrics", relay.PID(), relay.URL)
	r.printf(`
  shop       one transaction, two inserts: the order, and the event that tells of it; one in %d is rolled back
             tables %s.orders and %s.events
  relay      claims events from the table, publishes them, marks those that RabbitMQ has confirmed
             exchange %s
  consumer   receives what the relay publishes
             queue %s, bound with order.#

            so far                               in the last second
            committed   published    consumed    wake-ups   p50, COMMIT sent to consumed`,
		rolledBackOneIn, p.shop, p.outbox, p.exchange, p.queue)
}

// printWarning prints the relay's warning about lost notifications, which is "" if there was none.
func (r *report) printWarning(line string) {
	if line == "" {
		r.printf("\n  The relay has not warned of it, because its listener was not connected, or no scan has found an event yet.")
		return
	}
	r.printf("\n  The relay's log says so:\n  %s", line)
}

func (r *report) printRow(elapsed time.Duration, t tally, m child.Metrics) {
	r.printf("  %6d s  %9s   %9s   %9s    %8s   %10s", int(elapsed.Seconds()), number(t.committed), number(m.Sum(publishedTotal)),
		number(t.consumed), number(m.Sum(wakeupsTotal)-r.wakeups), percentile(t.latencies, 50))
	r.wakeups = m.Sum(wakeupsTotal)
}

func (r *report) printSummary(l *ledger, m child.Metrics, missing, invented []string) {
	t := l.tally()
	line := func(name string, n int, meaning string) { r.printf("  %-13s %9s   %s", name, number(n), meaning) }
	r.printf("\nWhat was seen\n")
	line("committed", t.committed, "orders, each with its event in the same transaction")
	line("rolled back", t.rolledBack, "of which nothing is left, neither order nor event")
	line("published", m.Sum(publishedTotal), "confirmed by RabbitMQ, then marked PUBLISHED")
	line("consumed", t.consumed, "different events")
	line("duplicates", t.duplicates, "which a crash may cause: the same event once more, under the same id")

	r.printf("\n  from COMMIT sent to consumed\n                       p50          p99          max")
	for _, phase := range []string{calm, lost, burst} {
		latencies := l.latencies(phase)
		r.printf("  %-10s %12s %12s %12s", phase, percentile(latencies, 50), percentile(latencies, 99), percentile(latencies, 100))
	}

	r.printf("\n  what woke the relay")
	for _, reason := range []struct{ name, meaning string }{
		{"notify", "the notification of a COMMIT"},
		{"scan", "the fallback scan, which needs no notification"},
		{"due", "the time of a retry or of a scheduled event"},
		{"reconnect", "its LISTEN connection was opened: it looks, in case it missed something"},
	} {
		line(reason.name, m.Sum(wakeupsTotal+`{reason="`+reason.name+`"}`), reason.meaning)
	}

	if len(missing)+len(invented) == 0 {
		r.printf("\nNothing missing, nothing invented: the %s ids committed are the %s ids consumed.",
			number(t.committed), number(t.consumed))
	}
	r.printIDs("MISSING, committed but not consumed", missing)
	r.printIDs("INVENTED, consumed but not committed", invented)
}

func (r *report) printIDs(title string, ids []string) {
	const limit = 20
	if len(ids) == 0 {
		return
	}
	r.printf("\n%s: %s", title, number(len(ids)))
	for _, id := range ids[:min(limit, len(ids))] {
		r.printf("  %s", id)
	}
	if len(ids) > limit {
		r.printf("  and so on")
	}
}

// printInstructions prints commands to try while the servers are running. It does not print the passwords of the user's servers.
func (r *report) printInstructions(p endpoints, program string, relay *child.Relay) {
	psql, err := exec.LookPath("psql") // it may be in a folder that the other terminal does not have in its PATH
	if err != nil {
		psql = "psql"
	}
	options := ""
	if p.outbox != "outbox" {
		options = " --schema " + p.outbox
	}
	r.printf(`
All of it stays up until Ctrl-C, and what arrives is told here. For another terminal:

  export DATABASE_URL='%[1]s'
  export AMQP_URL='%[2]s'

  %[7]s "$DATABASE_URL" -c "
    insert into %[3]s.events (aggregate_type, aggregate_id, event_type, payload) values ('order', '7', 'order.paid', '{}')"
  %[4]s status%[5]s
  %[4]s enqueue%[5]s --aggregate-type order --aggregate-id 7 --event-type order.shipped --payload '{}'
  %[4]s enqueue%[5]s --aggregate-type parcel --aggregate-id 8 --event-type parcel.lost --payload '{}'
  %[4]s list%[5]s --status FAILED     # no queue takes parcel.lost: see docs/commands.md

The operations page: %[6]s/ (also /metrics, /readyz and /healthz)
`, redactIfShared(p.databaseURL, p.sharedDatabase), redactIfShared(p.amqpURL, p.sharedBroker), p.outbox, program, options, relay.URL, psql)
}

// redactIfShared masks the password in the URL of a user's server. The passwords of the demo's own servers are not secret.
func redactIfShared(url string, shared bool) string {
	if shared {
		return connection.Redact(url)
	}
	return url
}

func (r *report) printArrivals(all []unknownMessage) {
	const limit = 5 // lines for each call
	for _, s := range all[:min(limit, len(all))] {
		r.printf("%s  %s of %s has arrived, id %s", s.at.Format(time.TimeOnly), s.eventType, s.number, s.id)
	}
	if more := len(all) - limit; more > 0 {
		r.printf("          and %s more", number(more))
	}
}

func percentile(latencies []time.Duration, p float64) string {
	if len(latencies) == 0 {
		return "-"
	}
	return fmt.Sprintf("%.2f ms", kit.Milliseconds(kit.Percentile(latencies, p)))
}

// number formats n with commas between groups of three digits.
func number(n int) string { return message.NewPrinter(language.English).Sprint(n) }
