package main

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"time"

	"github.com/outbox-relay/outbox-relay/lab/child"
)

// busyProcessesPerCPU is the load of the scenario overload.
const busyProcessesPerCPU = 10

var overloadEvents = stream{rate: 200, writers: 4, keys: 20}

// overload measures two relays on a machine that has far too much to do. A standby should not take a slow owner for a dead one, and all
// events must arrive even if it does.
func overload(ctx context.Context, b *bench) error {
	length := b.scaledDuration(time.Minute)
	return b.eachRound(ctx, func(ctx context.Context) error {
		return b.withSandbox(ctx, classic, func(sb *sandbox) error {
			pair := relays{n: 2}
			if err := pair.prepare(ctx, sb); err != nil {
				return err
			}
			f, err := sb.begin(ctx, pair, overloadEvents.events(length))
			if err != nil {
				return err
			}
			return errors.Join(f.reportOverload(ctx, length), f.end())
		})
	})
}

// reportOverload writes events beside busy processes, which run until all events have arrived.
func (f *flow) reportOverload(ctx context.Context, length time.Duration) error {
	b := f.sandbox.bench
	ownersBefore, err := f.running.(relayProcesses).countOwners()
	if err != nil {
		return err
	}
	for range busyProcessesPerCPU * runtime.NumCPU() {
		busy, err := child.Start(exec.Command("sh", "-c", "while :; do :; done"), "busy loop", filepath.Join(b.dir, "busy.log"), func(error) {})
		if err != nil {
			return err
		}
		defer busy.Kill()
	}
	inserted, err := f.sandbox.writeStream(ctx, overloadEvents, liveType, length)
	if err != nil {
		return err
	}
	written := now()
	if err := f.await(ctx, countInserted(inserted)); err != nil {
		return err
	}
	f.consumer.stop()
	r := summarizeStream(inserted, f.consumer.at, written, now())
	owners, err := f.running.(relayProcesses).countOwners()
	const name = "2 relays on an overloaded machine"
	b.report.add(name+", changes of owner", "", float64(owners-ownersBefore), 0, noGoal)
	b.report.add(name+", events written", "events", float64(len(r.lags)), 0, noGoal)
	b.report.add(name+", events missing", "events", float64(r.missing), 0, atMost(0))
	b.report.add(name+", copies of events", "messages", float64(f.consumer.duplicates.Load()), 0, noGoal)
	b.report.addLatency(name, r.lags, nil, latencyGoals{})
	return err
}

// countOwners returns how often one of the relays has become the owner, according to their logs.
func (r relayProcesses) countOwners() (n int, err error) {
	for _, one := range r {
		log, err := os.ReadFile(one.log)
		if err != nil {
			return 0, err
		}
		n += strings.Count(string(log), "this relay owns the outbox")
	}
	return n, nil
}
