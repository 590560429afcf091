package connection

import (
	"testing"
)

func TestRedact(t *testing.T) {
	for text, want := range map[string]string{
		"":                                 "",
		"amqp://localhost:5672/":           "amqp://localhost:5672/",
		"amqp://u:p@h:5672/v":              "amqp://u:***@h:5672/v",
		"amqp://u:p/a?s@s#w@h":             "amqp://u:***@h",
		"amqp://u:%zz@h":                   "amqp://u:***@h",
		"amqp://u:p":                       "amqp://u:***",
		"amqp://[::1]:5672/v":              "amqp://[::1]:5672/v",
		"amqp:/u:p@h":                      "amqp:***@h",
		"u:p@h":                            "u:***@h",
		"postgres://u@h1:1,h2:2/db?x=y":    "postgres://u@h1:1,h2:2/db?x=y",
		"postgres://h/db?password=p&x=y":   "postgres://h/db?password=***",
		"postgres://h/db?pass%77ord=p":     "postgres://h/db?pass%77ord=***",
		"host=h password=p dbname=d":       "host=h password=***",
		"host=h Password = 'p q' dbname=d": "host=h Password =***",
		"host=h sslpassword=p":             "host=h sslpassword=***",
		"outbox":                           "outbox",
		`"amqp://u:p"`:                     `"amqp://u:***`,
		"jdbc:postgresql://u:p@h/d":        "jdbc:postgresql://u:***@h/d",
		"5s":                               "5s",
	} {
		if got := Redact(text); got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}
