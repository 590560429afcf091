package config

import (
	"slices"
	"testing"
)

func TestUnknownVariables(t *testing.T) {
	got := FindUnknownVariables([]string{
		"OUTBOX_SCAN_INTERVALL=1s", "OUTBOX_DATABASE_URL=postgres://u:s3cret@h", "OUTBOX_AMQP_URL_FILE=f", "OUTBOX_COLOR=",
		"OUTBOX_SCAN_INTERVAL=1s", "OUTBOX_CONFIG=f", "HOME=/",
		"OUTBOX_RELAY_SERVICE_HOST=h", "OUTBOX_RELAY_SERVICE_PORT_HTTP=1", "OUTBOX_PORT=tcp://h:1", "OUTBOX_RELAY_PORT_9180_TCP_ADDR=h",
	})
	want := []UnknownVariable{
		{"OUTBOX_SCAN_INTERVALL", "did you mean OUTBOX_SCAN_INTERVAL?"},
		{"OUTBOX_DATABASE_URL", "did you mean DATABASE_URL?"},
		{"OUTBOX_AMQP_URL_FILE", "did you mean AMQP_URL_FILE?"},
		{"OUTBOX_COLOR", "outbox-relay run --help lists the variables"},
	}
	if !slices.Equal(got, want) {
		t.Errorf("got  %q\nwant %q", got, want)
	}
}
