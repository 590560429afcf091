package main

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/outbox-relay/outbox-relay/lab/child"
)

// Settings of the relays. Leases and timeouts are so short that faults can be longer, but long enough for a busy machine.
const (
	lease     = 10 * time.Second
	batchSize = 100
)

var settings = []string{
	"OUTBOX_LEASE=" + lease.String(), "OUTBOX_CONFIRM_TIMEOUT=8s", "OUTBOX_SCAN_INTERVAL=2s",
	"OUTBOX_BATCH_SIZE=" + strconv.Itoa(batchSize), "OUTBOX_LOG_LEVEL=debug", "OUTBOX_LOG_FORMAT=json",
	"OUTBOX_ROUTING_KEY={{.Outbox}}.{{.EventType}}",
}

// slot is a place for a relay process, with its own proxies to all servers. Only one fault at a time starts and stops relays, so that the
// fields need no lock.
type slot struct {
	number   int
	postgres proxies
	rabbitmq proxies
	relay    *child.Relay // nil if no relay runs
}

// relayGroup manages all relay processes.
type relayGroup struct {
	program  string
	dir      string // for the logs of the relays
	settings []string
	outboxes []*outbox
	slots    []*slot
	died     func(error)
	starts   int // number of relays that were ever started
}

func (w *harness) newRelayGroup(program string, more ...string) (*relayGroup, error) {
	c := &relayGroup{program: program, dir: w.dir, settings: append(more, settings...), outboxes: w.outboxes}
	c.died = func(err error) { w.addFinding("%v", err) }
	var databaseURLs []string
	for _, server := range w.databases {
		databaseURLs = append(databaseURLs, strings.Replace(server.DatabaseURL, "//postgres:", "//"+relayRole+":", 1))
	}
	for i := range w.o.relays {
		b := &slot{number: i + 1}
		var err error
		b.postgres, err = newProxies(databaseURLs...)
		if err == nil {
			b.rabbitmq, err = newProxies(w.servers.AMQPURLs()...)
		}
		if err != nil {
			return nil, fmt.Errorf("preparing relay %d: %w", b.number, err)
		}
		c.slots = append(c.slots, b)
	}
	return c, nil
}

// config returns the config file for a relay in the slot. A single outbox is not written as a list, because a relay with a list shares its
// connections and memory in another way.
func (c *relayGroup) config(b *slot, behindPooler bool) string {
	list := "outboxes:\n"
	for _, o := range c.entries() {
		databaseURL, schema := b.postgres[o.server].URL, o.schema
		if o.entry == patternEntry {
			schema = "outbox_*"
		}
		lines := []string{"schema: " + schema, "database-url: " + databaseURL, "amqp-url: " + strings.Join(b.rabbitmq.vhostURLs(o.entry), ",")}
		if behindPooler {
			lines = append(lines, "listen-url: "+databaseURL)
		}
		if len(c.outboxes) == 1 {
			return strings.Join(lines, "\n")
		}
		list += "- name: " + o.entry + "\n  " + strings.Join(lines, "\n  ") + "\n"
	}
	return list
}

// entries returns the first outbox of each entry in the config file.
func (c *relayGroup) entries() (first []*outbox) {
	for _, o := range c.outboxes {
		if !slices.ContainsFunc(first, func(other *outbox) bool { return other.entry == o.entry }) {
			first = append(first, o)
		}
	}
	return first
}

// start starts a new relay in the slot. One relay in four is told, by listen-url, that its database URLs lead to poolers.
func (c *relayGroup) start(b *slot, r *rand.Rand) error { return c.startRelay(b, r.IntN(4) == 0) }

func (c *relayGroup) startRelay(b *slot, behindPooler bool) (err error) {
	c.starts++
	name := fmt.Sprintf("relay-%d.%d", b.number, c.starts)
	file := filepath.Join(c.dir, name+".yaml")
	if err := os.WriteFile(file, []byte(c.config(b, behindPooler)), 0o600); err != nil {
		return err
	}
	b.relay, err = child.StartRelay(c.program, c.dir, name, c.died, append([]string{"OUTBOX_CONFIG=" + file}, c.settings...)...)
	return err
}

// findSlots returns the slots with a running relay, or those without one.
func (c *relayGroup) findSlots(running bool) []*slot {
	var matching []*slot
	for _, b := range c.slots {
		if (b.relay != nil) == running {
			matching = append(matching, b)
		}
	}
	return matching
}

// stop ends all relays with SIGTERM.
func (c *relayGroup) stop() error {
	var failed []error
	for _, b := range c.findSlots(true) {
		failed = append(failed, b.relay.Stop())
		b.relay = nil
	}
	return errors.Join(failed...)
}

// close kills all processes, and closes all proxies.
func (c *relayGroup) close() {
	for _, b := range c.slots {
		if b.relay != nil {
			b.relay.Kill()
		}
		b.postgres.Close()
		b.rabbitmq.Close()
	}
}

// countOwned returns the number of outboxes that the slot's relay owns, or 0 if it does not answer.
func (b *slot) countOwned() int {
	m, _ := b.relay.Metrics()
	return m.Sum("outbox_owner")
}
