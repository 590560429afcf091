package main

import (
	"context"
	"errors"
	"fmt"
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
	return b.withFlow(ctx, outbox{}, overloadEvents.events(length), func(f *flow) error {
		standby, err := outbox{}.run(f.sandbox)
		if err != nil {
			return err
		}
		time.Sleep(time.Second) // until it stands by
		err = b.besideBusyProcesses(func() error { return f.reportOverload(ctx, length, standby) })
		return errors.Join(err, standby.stop())
	})
}

// besideBusyProcesses calls measure while other processes use up the CPU.
func (b *bench) besideBusyProcesses(measure func() error) error {
	for range busyProcessesPerCPU * runtime.NumCPU() {
		busy, err := child.Start(exec.Command("sh", "-c", "while :; do :; done"), "busy loop", filepath.Join(b.dir, "busy.log"), func(error) {})
		if err != nil {
			return err
		}
		defer busy.Kill()
	}
	return measure()
}

// reportOverload writes events, and waits until all have arrived.
func (f *flow) reportOverload(ctx context.Context, length time.Duration, standby *relayProcess) error {
	b := f.sandbox.bench
	countOwners := func() int {
		return strings.Count(fmt.Sprint(f.running.(*relayProcess).Log(), standby.Log()), "this relay owns the outbox")
	}
	ownersBefore := countOwners()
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
	const name = "2 relays on an overloaded machine"
	b.report.add(name+", changes of owner", "", float64(countOwners()-ownersBefore), 0, noGoal)
	b.report.add(name+", events written", "events", float64(len(r.lags)), 0, noGoal)
	b.report.add(name+", events missing", "events", float64(r.missing), 0, atMost(0))
	b.report.add(name+", copies of events", "messages", float64(f.consumer.duplicates.Load()), 0, noGoal)
	b.report.addLatency(name, r.lags, nil, latencyGoals{})
	return nil
}
