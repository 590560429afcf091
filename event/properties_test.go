package event

import (
	"strings"
	"testing"
	"time"
)

func TestMessageProperties(t *testing.T) {
	for text, change := range map[string]func(*Properties){
		``:                                 func(*Properties) {},
		`null`:                             func(*Properties) {},
		`{"type": null, "priority": null}`: func(*Properties) {},
		`{"priority": 255}`:                func(p *Properties) { p.Priority = 255 },
		`{"priority": "7"}`:                func(p *Properties) { p.Priority = 7 },
		`{"expiration": 0}`:                func(p *Properties) { p.Expiration = "0" },
		`{"expiration": 60000.000000}`:     func(p *Properties) { p.Expiration = "60000" },
		`{"timestamp": 60.9}`:              func(p *Properties) { p.Timestamp = time.Unix(60, 0) },

		`{"timestamp": "1970-01-01T01:01:00+01:00"}`: func(p *Properties) { p.Timestamp = time.Unix(60, 0) },

		`{"type": "", "app_id": "", "correlation_id": "", "timestamp": "", "priority": "", "expiration": ""}`: func(p *Properties) { *p = Properties{} },
	} {
		e := Event{AggregateID: "42", Type: "order.paid", CreatedAt: time.Unix(7, 0), Properties: []byte(text)}
		want := Properties{CorrelationID: "42", Type: "order.paid", AppID: "outbox-relay", Timestamp: e.CreatedAt}
		change(&want)
		got, err := e.MessageProperties()
		if got.Timestamp, want.Timestamp = got.Timestamp.UTC(), want.Timestamp.UTC(); err != nil || got != want {
			t.Errorf("%s: %+v, %v; want %+v", text, got, err, want)
		}
	}
}

func TestErrorsNameTheProperty(t *testing.T) {
	long := `"` + strings.Repeat("é", 128) + `"`
	for name, values := range map[string][]string{
		"priority":         {`256`, `-1`, `1.5`, `"high"`, `true`, `[1]`},
		"expiration":       {`-1`, `0.5`, `"60s"`, `" 1"`, `315360000001`, `99999999999999999999999`, `{}`},
		"timestamp":        {`-1`, `"NaN"`, `1e30`, `"1969-12-31T23:59:59Z"`, `"2026-01-02T15:04:05"`, `false`},
		"reply_to":         {long, `"amq.rabbitmq.reply-to"`, `["a"]`},
		"correlation_id":   {long, `42`},
		"content_encoding": {long},
		"type":             {long},
		"app_id":           {long},
		"message_id":       {`"a"`},
		"delivery_mode":    {`1`},
		"content_type":     {`"a"`},
		"user_id":          {`"a"`},
		"replyTo":          {`"a"`},
	} {
		for _, value := range values {
			e := Event{Properties: []byte(`{"` + name + `": ` + value + `}`)}
			if _, err := e.MessageProperties(); err == nil || !strings.Contains(err.Error(), `property "`+name+`"`) {
				t.Errorf("%s: %v", e.Properties, err)
			}
		}
	}
}
