package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/outbox-relay/outbox-relay/internal/stack"
)

// operated measures the latency with a million PUBLISHED events in the table, while an operator runs several commands every second, and
// Prometheus scrapes the metrics.
func operated(ctx context.Context, b *bench) error {
	published := b.scaled(1_000_000)
	if b.large {
		published = b.scaled(5_000_000)
	}
	w := workload{writers: 4, rate: 200, length: b.scaledDuration(30 * time.Second)}
	return b.eachRound(ctx, func(ctx context.Context) error {
		without, err := b.measureLatencyBeside(ctx, w, published, nil)
		if err != nil {
			return err
		}
		with, err := b.measureLatencyBeside(ctx, w, published, runOperator)
		if err != nil {
			return err
		}
		name := fmt.Sprintf("operator at work on %d events, latency at 200/s, ", published)
		b.report.add(name+"p50, against none", "ms", percentile(with, 50), percentile(without, 50), noGoal)
		b.report.add(name+"p99, against none", "ms", percentile(with, 99), percentile(without, 99), atMost(1.1))
		return nil
	})
}

// measureLatencyBeside measures the latency while meanwhile runs in another goroutine, unless it is nil.
func (b *bench) measureLatencyBeside(
	ctx context.Context, w workload, published int, meanwhile func(ctx context.Context, sb *sandbox, metrics string) error,
) (lags []float64, err error) {
	err = b.withSandbox(ctx, classic, func(sb *sandbox) error {
		if err := (outbox{}).prepare(ctx, sb); err != nil {
			return err
		}
		if err := sb.fillPublished(ctx, published); err != nil {
			return err
		}
		port, err := stack.FreePort()
		if err != nil {
			return err
		}
		addr := "127.0.0.1:" + strconv.Itoa(port)
		f, err := sb.begin(ctx, outbox{flags: []string{"--http-addr=" + addr}}, w.events())
		if err != nil {
			return err
		}
		working, stop := context.WithCancel(ctx)
		var worker errgroup.Group
		if meanwhile != nil {
			worker.Go(func() error { return meanwhile(working, sb, "http://"+addr+"/metrics") })
		}
		lags, err = f.latency(ctx, w)
		stop()
		return errors.Join(err, worker.Wait(), f.end())
	})
	return lags, err
}

// runOperator runs the commands of an operator every second, until ctx is done.
func runOperator(ctx context.Context, sb *sandbox, metrics string) error {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for {
		for _, command := range [][]string{
			{"status"},
			{"list"},
			{"list", "--status=DEAD", "--error=255"},
			{"redeliver", "--status=DEAD", "--dry-run"},
		} {
			cmd := exec.CommandContext(ctx, sb.bench.relay, append(command, "--database-url="+sb.databaseURL)...)
			if out, err := cmd.CombinedOutput(); err != nil && ctx.Err() == nil {
				return fmt.Errorf("outbox-relay %s: %w\n%s", command, err, out)
			}
		}
		if err := scrape(ctx, metrics); err != nil && ctx.Err() == nil {
			return fmt.Errorf("scraping the metrics: %w", err)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
	}
}

func scrape(ctx context.Context, url string) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer func() { _ = response.Body.Close() }()
	_, err = io.Copy(io.Discard, response.Body)
	return err
}

// fillPublished creates n events, of which one in a thousand is DEAD, and the others are PUBLISHED.
func (sb *sandbox) fillPublished(ctx context.Context, n int) error {
	if err := sb.fillWith(ctx, n, "routing_key", "case when i % 1000 = 0 then "+tooLongSQL+" end"); err != nil {
		return err
	}
	if err := sb.processEvents(ctx); err != nil {
		return err
	}
	return sb.vacuum(ctx)
}
