package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/internal/stack"
	"github.com/outbox-relay/outbox-relay/lab/child"
	"github.com/outbox-relay/outbox-relay/lab/kit"
)

const (
	// After each step, so many new events have to arrive, and they flow for at least minFlowTime. That is longer than a standby waits for a
	// heartbeat, so relays of both builds have to understand each other's.
	minEvents   = 2000
	minFlowTime = 5 * time.Second
	// timeout is how long the test waits for events. Only a test that would wait forever reaches it.
	timeout = 3 * time.Minute
)

// build is a version of outbox-relay.
type build struct {
	name    string
	program string // path of the executable
}

// upgrade is a run of the test.
type upgrade struct {
	servers *stack.Stack
	logDir  string
	fail    context.CancelCauseFunc // ends the test with an error; any goroutine may call it
	traffic traffic
	relays  []*child.Relay // the running relays, the one that was started first at index 0
	starts  int            // number of relays that were ever started
}

// run runs the test, and returns the first failure.
func (u *upgrade) run(ctx context.Context, older, newer build) (err error) {
	ctx, u.fail = context.WithCancelCause(ctx)
	defer func() {
		err = cmp.Or(context.Cause(ctx), err) // if there is a cause, err is only its consequence
		u.fail(nil)
		u.traffic.wait()
		for _, relay := range u.relays {
			relay.Kill()
		}
	}()
	if err := u.setUp(ctx, older); err != nil {
		return fmt.Errorf("setting up the outbox: %w", err)
	}
	if err := u.traffic.start(ctx, u.urlOf("shop"), u.servers.AMQPURL, u.fail); err != nil {
		return err
	}
	// The first relay owns the outbox, and each that is stopped hands it to the other. So each build works beside a standby of each build.
	for _, step := range []struct {
		name string
		do   func() error
	}{
		{"start an old relay", func() error { return u.startRelay(ctx, older) }},
		{"start a second old relay", func() error { return u.startRelay(ctx, older) }},
		{"migrate", func() error { return u.migrate(ctx, newer) }},
		{"replace the first relay", func() error { return u.replaceRelay(ctx, newer) }},
		{"replace the second relay", func() error { return u.replaceRelay(ctx, newer) }},
		{"go back with the first relay", func() error { return u.replaceRelay(ctx, older) }},
		{"go back with the second relay", func() error { return u.replaceRelay(ctx, older) }},
	} {
		fmt.Println(step.name)
		if err := step.do(); err != nil {
			return fmt.Errorf("%s: %w", step.name, err)
		}
		if err := u.watchEventsFlow(ctx); err != nil {
			return fmt.Errorf("after the step %q: %w", step.name, err)
		}
	}
	return u.finish(ctx)
}

// urlOf returns the URL of the database for a login.
func (u *upgrade) urlOf(login string) string {
	return strings.Replace(u.servers.DatabaseURL, "//postgres:", "//"+login+":", 1)
}

// setUp creates the outbox and the logins as docs/setup.md says.
func (u *upgrade) setUp(ctx context.Context, b build) error {
	if err := kit.Exec(ctx, u.servers.DatabaseURL, "create role owner login createrole", "alter database postgres owner to owner"); err != nil {
		return err
	}
	if err := u.migrate(ctx, b); err != nil {
		return err
	}
	grants, err := u.command(ctx, b, "migrate", "--grants").Output()
	if err != nil {
		return fmt.Errorf("migrate --grants: %w", err)
	}
	return kit.Exec(ctx, u.urlOf("owner"), string(grants),
		"create role relay login in role outbox_relay", "create role shop login in role outbox_writer")
}

func (u *upgrade) migrate(ctx context.Context, b build) error {
	cmd := u.command(ctx, b, "migrate")
	cmd.Stdout = os.Stdout
	return cmd.Run()
}

// command returns a command that runs as the owner of the database.
func (u *upgrade) command(ctx context.Context, b build, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, b.program, args...)
	cmd.Env = child.Environment("DATABASE_URL=" + u.urlOf("owner"))
	cmd.Stderr = os.Stderr
	return cmd
}

// startRelay starts one more relay, and waits until it is ready.
func (u *upgrade) startRelay(ctx context.Context, b build) error {
	u.starts++
	name := fmt.Sprintf("relay-%d-%s", u.starts, b.name)
	relay, err := child.StartRelay(b.program, u.logDir, name, u.fail, "DATABASE_URL="+u.urlOf("relay"), "AMQP_URL="+u.servers.AMQPURL)
	if err != nil {
		return err
	}
	u.relays = append(u.relays, relay)
	return relay.WaitUntilReady(ctx, 1)
}

// replaceRelay stops the relay that has run longest, and starts another.
func (u *upgrade) replaceRelay(ctx context.Context, b build) error {
	if err := u.relays[0].Stop(); err != nil {
		return err
	}
	u.relays = u.relays[1:]
	if !kit.WaitFor(ctx, timeout, u.ownsOutbox) { // or the next relay might be quicker
		return fmt.Errorf("%s has not taken over within %s", u.relays[0].Name, timeout)
	}
	return u.startRelay(ctx, b)
}

// ownsOutbox reports whether the relay that has run longest owns the outbox.
func (u *upgrade) ownsOutbox() bool {
	metrics, _ := u.relays[0].Metrics()
	return metrics.Sum("outbox_owner") == 1
}

// watchEventsFlow waits until events have arrived that were not yet written when it was called. It prints which relays have sent them.
func (u *upgrade) watchEventsFlow(ctx context.Context) error {
	before, err := u.countPublished()
	if err != nil {
		return err
	}
	began := time.Now()
	want := u.traffic.committed.Load() + minEvents
	if !kit.WaitFor(ctx, timeout, func() bool { return u.traffic.arrived.Load() >= want && time.Since(began) >= minFlowTime }) {
		return fmt.Errorf("%d events have arrived after %s, want %d", u.traffic.arrived.Load(), timeout, want)
	}
	after, err := u.countPublished()
	if err != nil {
		return err
	}
	for i, relay := range u.relays {
		fmt.Printf("    %s has published %d events\n", relay.Name, after[i]-before[i])
	}
	return nil
}

// countPublished returns the number of events that each running relay has published.
func (u *upgrade) countPublished() (counts []int, err error) {
	for _, relay := range u.relays {
		metrics, err := relay.Metrics()
		if err != nil {
			return nil, err
		}
		counts = append(counts, metrics.Sum("outbox_published_total"))
	}
	return counts, nil
}

// finish stops the writers, waits for the last events, and checks the table.
func (u *upgrade) finish(ctx context.Context) error {
	u.traffic.stopWriters()
	committed := u.traffic.committed.Load()
	if !kit.WaitFor(ctx, timeout, func() bool { return u.traffic.arrived.Load() == committed }) {
		return fmt.Errorf("%d events were committed, but %d have arrived after %s", committed, u.traffic.arrived.Load(), timeout)
	}
	err := kit.WithConn(ctx, u.servers.DatabaseURL, func(conn *pgx.Conn) (err error) {
		var left int
		isDone := func() bool {
			err = conn.QueryRow(ctx, "select count(*) from outbox.events where status <> 'PUBLISHED' or attempts <> 1").Scan(&left)
			return err != nil || left == 0
		}
		if !kit.WaitFor(ctx, timeout, isDone) {
			return fmt.Errorf("%d events are not PUBLISHED, or have needed more than one attempt", left)
		}
		return err
	})
	for _, relay := range u.relays {
		err = errors.Join(err, relay.Stop())
	}
	if err == nil {
		fmt.Printf("All %d events have arrived in order, with %d duplicates. No writer has failed.\n", committed, u.traffic.duplicates.Load())
	}
	return err
}
