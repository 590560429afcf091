package web

import (
	"fmt"
	"html/template"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
)

// functions contains the Go functions that the HTML templates can call. The keys are the names of the functions in the templates.
var functions = template.FuncMap{
	"add":       func(a, b int64) int64 { return a + b },
	"age":       formatAge,
	"changeURL": changeURL,
	"count":     count,
	"eventsURL": eventsURL,
	"forOutbox": admin.AddOutboxFlag,
	"lag":       admin.ToRoundedDuration,
	"link":      func(check string) *link { return links[check] },
	"number":    formatNumber,
	"outboxURL": outboxURL,
	"short":     shorten,
	"text":      orEmpty,
	"time":      formatTime,
}

// formatAge formats a number of seconds, such as "5m10s". seconds is a float64 or a pointer to one.
func formatAge(seconds any) string {
	switch s := seconds.(type) {
	case float64:
		return admin.FormatDuration(event.ToDuration(s))
	case *float64:
		if s != nil {
			return admin.FormatDuration(event.ToDuration(*s))
		}
	}
	return "?"
}

// formatTime formats a time in UTC. at is a time.Time or a pointer to one.
func formatTime(at any) string {
	switch at := at.(type) {
	case time.Time:
		return admin.FormatTime(&at)
	case *time.Time:
		return admin.FormatTime(at)
	}
	return "?"
}

// formatNumber adds a comma after every third digit, as in 84,201. It takes any type of integer.
func formatNumber(n any) string {
	digits := fmt.Sprint(n)
	for i := len(digits) - 3; i > 0 && digits[i-1] != '-'; i -= 3 {
		digits = digits[:i] + "," + digits[i:]
	}
	return digits
}

// countEvents returns "1 event" or "2 events".
func countEvents(n int64) string { return count(n, "event", "events") }

// count returns the number and the singular or the plural, such as "1 key" or "2 keys". n may have any type of integer.
func count(n any, singular, plural string) string {
	text := formatNumber(n)
	if text == "1" {
		return text + " " + singular
	}
	return text + " " + plural
}

// maxErrorLength is the maximum length of an error in a table, in characters.
const maxErrorLength = 200

// shorten returns *text, cut to maxErrorLength characters including an ellipsis. It returns "" if text is nil.
func shorten(text *string) string {
	if runes := []rune(orEmpty(text)); len(runes) > maxErrorLength {
		return string(runes[:maxErrorLength-1]) + "…"
	}
	return orEmpty(text)
}

// orEmpty returns *text, or "" if text is nil.
func orEmpty(text *string) string {
	if text == nil {
		return ""
	}
	return *text
}
