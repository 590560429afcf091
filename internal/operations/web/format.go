package web

import (
	"html/template"
	"reflect"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/dustin/go-humanize/english"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
	"github.com/outbox-relay/outbox-relay/internal/setup"
)

// functions contains the Go functions that the HTML templates can call, by their names in the templates. A template may pass a pointer
// instead of a value if it is not nil. count and number take any type of integer.
var functions = template.FuncMap{
	"add":       func(a, b int64) int64 { return a + b },
	"age":       func(seconds float64) string { return admin.FormatDuration(event.ToDuration(seconds)) },
	"changeURL": changeURL,
	"count":     func(n any, one, many string) string { return english.Plural(int(reflect.ValueOf(n).Int()), one, many) },
	"eventsURL": eventsURL,
	"forOutbox": setup.AddOutboxFlag,
	"lag":       admin.ToRoundedDuration,
	"link":      func(check string) *link { return links[check] },
	"number":    func(n any) string { return humanize.Comma(reflect.ValueOf(n).Int()) },
	"outboxURL": outboxURL,
	"steps":     newSteps,
	"time":      func(at time.Time) string { return admin.FormatTime(&at) },
}
