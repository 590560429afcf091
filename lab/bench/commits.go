package main

import (
	"context"
	"fmt"
)

// slowDisk is a system on a database whose commits take 3 ms longer, as with a network disk or a synchronous standby.
type slowDisk struct{ relays }

func (s slowDisk) prepare(ctx context.Context, sb *sandbox) error {
	return sb.prepareOutbox(ctx, s.outbox, fmt.Sprintf("alter database %s set commit_delay = 3000; alter database %[1]s set commit_siblings = 0", sb.name))
}

// slowCommits compares writers with slow commits beside relays that ask for notifications, and beside one that never does.
func slowCommits(ctx context.Context, b *bench) error {
	return b.eachRound(ctx, func(ctx context.Context) error {
		polling, err := b.measureWithRelay(ctx, 16, slowDisk{relays{outbox{flags: []string{"--wake=none", "--scan-interval=100ms"}}, 1}})
		if err != nil {
			return err
		}
		for _, n := range []int{1, 2} {
			r, err := b.measureWithRelay(ctx, 16, slowDisk{relays{n: n}})
			if err != nil {
				return err
			}
			b.report.add(fmt.Sprintf("slow commits, 16 writers, %d relays, against --wake=none", n), "commits/s", r.committed, polling.committed, atLeast(0.85))
		}
		return nil
	})
}
