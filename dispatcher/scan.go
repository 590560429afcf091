package dispatcher

import (
	"context"
	"slices"
	"time"

	"github.com/outbox-relay/outbox-relay/scanner"
)

const (
	// A scan is slow beside an old snapshot, or if very many keys have held events. So the pause after it is scanPauseFactor times as long
	// as its statements have worked, but at most maxScanPause.
	scanPauseFactor = 100
	maxScanPause    = 5 * time.Minute
	// maxKeysToSearch limits the memory for ordering keys whose held events may go on. Beyond it the scan waits for the loop.
	maxKeysToSearch = 5000
)

// scans is the loop's side of the scans, which run on another goroutine.
type scans struct {
	requests chan scanner.CommonArgs // starts a scan
	parts    chan scanPart           // receives its results

	nextAt      time.Time // when the scan interval is over
	pausedUntil time.Time // until then a claim from the frontier replaces each regular scan, because scans are slow
	isRunning   bool
	isRequested bool          // whether an operator has changed something since the last scan began
	lastTook    time.Duration // how long the statements of the last scan have worked
}

// scanPart is a part of the result of a scan.
type scanPart struct {
	indexes *scanner.ScanResult // only in the first part

	cause     scanner.WaitsFor // what the groups wait for
	groups    []scanner.Parked
	isPartial bool // whether more event types wait for cause than one scan lists

	// Only in the last part.
	isLast bool
	took   time.Duration
	err    error
}

// startScan starts a scan if one is due.
func (t *term) startScan() {
	s := &t.scans
	isDue := !t.now.Before(s.nextAt)
	if isDue {
		s.nextAt = t.now.Add(t.restOfInterval(t.now))
	}
	isWanted := s.isRequested || isDue && !t.now.Before(s.pausedUntil)
	switch {
	case isWanted && !s.isRunning:
		s.requests <- t.commonArgs()
		s.isRunning = true
		s.isRequested = false
		t.opts.Metrics.Wakeups.WithLabelValues(string(ReasonScan)).Inc()
	case isDue && !t.isBusy():
		t.wake(ReasonScan)
	}
}

// scanParts returns the channel with the results of the scan, or nil while the loop has no room for them.
func (t *term) scanParts() <-chan scanPart {
	if len(t.keys.toSearch) >= maxKeysToSearch {
		return nil
	}
	return t.scans.parts
}

// handleScanPart lets the next claims take what a scan has found.
func (t *term) handleScanPart(part scanPart) error {
	switch {
	case part.err != nil:
		t.failedScans++
		return part.err
	case part.isLast:
		if t.scansKeepFailing() {
			t.wakeUp.pollAt = time.Time{} // a claim ends the outage
		}
		t.failedScans = 0
		// The shorter of the last two scans counts, so that one stall of the database does not keep scans away for minutes.
		pause := min(scanPauseFactor*min(part.took, t.scans.lastTook), maxScanPause)
		t.scans.pausedUntil = time.Now().Add(pause)
		t.scans.lastTook = part.took
		t.scans.isRunning = false
	case part.indexes != nil:
		t.frontier.Include(part.indexes)
		t.planPollAfterScan(part.indexes)
	case part.cause == scanner.ForKey:
		for _, key := range part.groups {
			if key.Sequence > 0 {
				t.keys.toSearch[key.Name] = struct{}{}
			}
		}
	default:
		t.gates.addScanned(part.cause, part.groups, part.isPartial)
	}
	return nil
}

// scansKeepFailing reports whether more than one scan in a row has failed. A single one may only have needed a longer timeout.
func (d *Dispatcher) scansKeepFailing() bool { return d.failedScans > 1 }

// scanWorker runs the scans of a term, beside the loop.
type scanWorker struct {
	*Dispatcher
	parts chan<- scanPart
	// lastType contains, for each kind of gate, the event type after which the next scan continues its list; "" means from the start.
	lastType map[scanner.WaitsFor]string
	// countedMinute is the start of the last minute in which the backlog was counted.
	countedMinute time.Time
}

// run scans once for each request, and sends the results to the loop. It returns when ctx is done.
func (w *scanWorker) run(ctx context.Context, requests <-chan scanner.CommonArgs) {
	for {
		select {
		case <-ctx.Done():
			return
		case args := <-requests:
			err := w.scan(ctx, &args)
			w.send(ctx, scanPart{isLast: true, took: w.table.ScanDuration(), err: err})
		}
	}
}

func (w *scanWorker) scan(ctx context.Context, args *scanner.CommonArgs) error {
	found, err := w.table.Scan(ctx, args)
	if err != nil {
		return err
	}
	w.send(ctx, scanPart{indexes: found})
	keyMayBeStuck := false
	for _, cause := range found.Parked {
		switch cause {
		case scanner.ForKey:
			keyMayBeStuck, err = w.listKeys(ctx)
		case scanner.ForDestination, scanner.ForResume:
			err = w.listTypes(ctx, cause)
		}
		if err != nil {
			return err
		}
	}
	w.logDead(ctx, slices.Contains(found.Parked, scanner.ForOperator))
	w.logHeld(ctx, keyMayBeStuck)
	w.logPauses(found.Pauses)
	w.countBacklogAfterScan(ctx, args, found)
	return nil
}

// listKeys lists all ordering keys that have held events. It reports whether one of them can't go on yet.
func (w *scanWorker) listKeys(ctx context.Context) (mayBeStuck bool, err error) {
	for after := ""; ; {
		keys, more, err := w.table.FindParked(ctx, scanner.ForKey, after)
		if err != nil {
			return false, err
		}
		w.send(ctx, scanPart{cause: scanner.ForKey, groups: keys})
		mayBeStuck = mayBeStuck || slices.ContainsFunc(keys, func(key scanner.Parked) bool { return key.Sequence == 0 })
		if !more {
			return mayBeStuck, nil
		}
		after = keys[len(keys)-1].Name
	}
}

// listTypes lists one page of the event types that wait at gates. If there are more, the next scan lists the next page.
func (w *scanWorker) listTypes(ctx context.Context, cause scanner.WaitsFor) error {
	after := w.lastType[cause]
	types, more, err := w.table.FindParked(ctx, cause, after)
	if err != nil {
		return err
	}
	w.lastType[cause] = ""
	if more {
		w.lastType[cause] = types[len(types)-1].Name
	}
	if len(types) == 0 && after != "" { // the list has ended with the last page
		return w.listTypes(ctx, cause)
	}
	w.send(ctx, scanPart{cause: cause, groups: types, isPartial: more || after != ""})
	return nil
}

func (w *scanWorker) send(ctx context.Context, part scanPart) {
	select {
	case w.parts <- part:
	case <-ctx.Done():
	}
}
