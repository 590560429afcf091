package scanner

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
)

// sweepSize is the number of held events whose ordering keys one call of Sweep checks.
const sweepSize = 200

// sweep is the state of the passes of Sweep through the ordering keys that have held events.
type sweep struct {
	lastKey string                     // where the current pass continues; empty at its start
	current heldCounts                 // of the current pass so far
	latest  atomic.Pointer[heldCounts] // of the last complete pass, or of the current one if it has already found more
}

// heldCounts describes held events for the gauges.
type heldCounts struct {
	events         int64
	keysHeldByDead int64
	oldest         *time.Time // when the oldest of them could first have been sent; nil if there is none
}

// counts returns the latest counts. Any goroutine may call it.
func (s *sweep) counts() heldCounts {
	if latest := s.latest.Load(); latest != nil {
		return *latest
	}
	return heldCounts{}
}

// heldKey is a row of sweep.sql.
type heldKey struct {
	OrderingKey  string
	Events       int64
	Oldest       time.Time
	NextWaitsFor string
}

// Sweep is the fallback for Release. It checks the next few ordering keys that have held events, and releases events that need not wait.
// These remain if a relay dies before it can release them, or if somebody deletes the event before them. It also counts held events
// for ReadGauges. more is false if it has reached the last key; the next call then begins with the first.
func (s *Scanner) Sweep(ctx context.Context) (released int, more bool, err error) {
	queryCtx, cancel := context.WithTimeout(ctx, statementTimeout)
	defer cancel()
	keys, err := queryAll(queryCtx, s.query, pgx.RowToStructByName[heldKey], s.statements.Sweep,
		namedArgs{"after": s.sweep.lastKey, "max_events": sweepSize, "max_counted": s.maxCounted})
	if err != nil {
		return 0, false, fmt.Errorf("checking the events that wait for their ordering key: %w", err)
	}
	var releasable []string
	counts := s.sweep.current
	for _, key := range keys {
		s.sweep.lastKey = key.OrderingKey
		counts.events += key.Events
		isDeliberate := key.NextWaitsFor == "resume" || key.NextWaitsFor == "capacity"
		if !isDeliberate && (counts.oldest == nil || key.Oldest.Before(*counts.oldest)) {
			counts.oldest = &key.Oldest
		}
		switch isDead := key.NextWaitsFor == "operator"; {
		case key.NextWaitsFor == "key", isDead && s.opts.ContinueAfterDead:
			releasable = append(releasable, key.OrderingKey)
		case isDead:
			counts.keysHeldByDead++
		}
	}
	more = counts.events-s.sweep.current.events >= sweepSize
	if !more || counts.events > s.sweep.counts().events {
		s.sweep.latest.Store(&counts)
	}
	s.sweep.current = counts
	if !more {
		s.sweep.lastKey, s.sweep.current = "", heldCounts{}
	}
	if len(releasable) > 0 {
		released, err = s.Release(ctx, releasable)
	}
	return released, more, err
}
