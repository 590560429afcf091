package stats

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
)

const (
	// StatementsPerScan is the number of statements that an idle relay runs in a scan interval.
	StatementsPerScan = 1
	// Whatever the interval, the relay checks the schema's version, and an idle listener checks its connection with pings.
	versionChecksPerMinute, pingsPerMinute = 6, 4

	// The relay advises a scan interval only if it has counted at least minEvents events during at least minSpan.
	minEvents = 1000
	minSpan   = time.Hour
	// longInterval is the longest scan interval that the relay advises, because a longer one would save almost no statements.
	longInterval = 30 * time.Second
)

// adviceFor returns a text that helps people to choose --scan-interval. The text says how many statements an idle relay runs, and how many
// events had to wait for a scan, because their notification was lost. missedAt is when a scan last found such an event.
func adviceFor(report *event.Report, missedAt time.Time) string {
	span := time.Duration(report.PeriodSeconds * float64(time.Second))
	interval := time.Duration(report.ScanIntervalSeconds * float64(time.Second))
	cost := IdleCost(interval, report.Wake != "none")
	if report.Wake == "none" {
		return fmt.Sprintf("with --wake=none the relay looks at every scan interval, and more often while events come: %s", cost)
	}
	waited := fmt.Sprintf("%s of %s events had to wait for the scan in the last %s",
		withCommas(report.MissedNotifications), withCommas(report.Events), shortDuration(span))
	switch {
	case report.MissedNotifications > 0:
		return fmt.Sprintf("%s, the latest %s ago, because no notification came. %s; with a longer one they would have waited longer",
			waited, shortDuration(time.Since(missedAt)), cost)
	case report.Events < minEvents || span < minSpan:
		return fmt.Sprintf("%s. %s. Before you change it, wait for %s events and %s",
			waited, cost, withCommas(minEvents), shortDuration(minSpan))
	case interval >= longInterval:
		return fmt.Sprintf("%s. %s, so a longer one saves little", waited, cost)
	default:
		return fmt.Sprintf("%s. %s; %s would cost %s", waited, cost, shortDuration(longInterval), statementsPerMinute(longInterval, true))
	}
}

// IdleCost describes all statements of an idle relay. listens is false for --wake=none.
func IdleCost(interval time.Duration, listens bool) string {
	return fmt.Sprintf("--scan-interval %s costs an idle relay up to %s statements a minute (%d of them at any interval)",
		shortDuration(interval), statementsPerMinute(interval, listens), checksPerMinute(listens))
}

// checksPerMinute returns the number of statements that do not depend on the scan interval.
func checksPerMinute(listens bool) int {
	if listens {
		return versionChecksPerMinute + pingsPerMinute
	}
	return versionChecksPerMinute
}

// statementsPerMinute returns the maximum number of statements that an idle relay runs in a minute, as text.
func statementsPerMinute(interval time.Duration, listens bool) string {
	n := StatementsPerScan*float64(time.Minute)/float64(interval) + float64(checksPerMinute(listens))
	if n >= 10 {
		return withCommas(int64(n + 0.5))
	}
	return strconv.FormatFloat(n, 'g', 2, 64)
}

// withCommas formats 84201 as 84,201.
func withCommas(n int64) string {
	text := strconv.FormatInt(n, 10)
	for i := len(text) - 3; i > 0; i -= 3 {
		text = text[:i] + "," + text[i:]
	}
	return text
}

// shortDuration formats a duration with two units at most, such as 24h, 2h5m or 1.5s.
func shortDuration(d time.Duration) string {
	switch {
	case d >= time.Hour:
		d = d.Round(time.Minute)
	case d >= time.Minute:
		d = d.Round(time.Second)
	default:
		for unit := time.Second; unit > 1; unit /= 10 { // round to three digits
			if d >= unit {
				d = d.Round(unit / 100)
				break
			}
		}
	}
	text := strings.TrimSuffix(d.String(), "m0s")
	if text != d.String() {
		text += "m"
	}
	return strings.Replace(text, "h0m", "h", 1)
}
