package relay_test

import (
	"fmt"
	"reflect"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox-relay/outbox-relay/internal/config"
	"github.com/outbox-relay/outbox-relay/relay"
)

func TestDefaultsAreThoseOfTheCommand(t *testing.T) {
	var settings config.Settings
	parser, err := config.NewLoader(func(string) (string, bool) { return "", false }).Parser(&settings)
	if err == nil {
		_, err = parser.Parse(nil)
	}
	if err != nil {
		t.Fatal(err)
	}
	var c, other relay.Config
	relay.SetDefaults(&c)
	for field, value := range reflect.ValueOf(c).Fields() {
		flag := reflect.ValueOf(settings).FieldByName(field.Name)
		isRequired := field.Name == "Database" || field.Name == "AMQPURLs"
		if flag.IsValid() && !isRequired && fmt.Sprint(value) != fmt.Sprint(flag) {
			t.Errorf("%s is %v, but its flag %v", field.Name, value, flag)
		}
	}
	if relay.SetDefaults(&other); c.Instance == other.Instance {
		t.Errorf("two relays have the name %s", c.Instance)
	}
}

func TestErrorNamesEachWrongField(t *testing.T) {
	long := strings.Repeat("x", 256)
	wrong := relay.Config{
		Database: &pgxpool.Config{}, Listen: &pgxpool.Config{}, Schema: long, AMQPURLs: []string{"amqp://user:12/secret@host"},
		Exchange: long, ExchangeType: "round", RoutingKey: "{{.Typo}}", DelayedExchanges: []string{""}, Unroutable: "drop",
		ScanInterval: 5, BatchSize: -1, Lease: 1, MaxAttempts: -1, BackoffBase: 2, BackoffMax: 1, ConfirmTimeout: 30,
		Retention: -time.Hour, Grace: -time.Hour, Instance: "Zürich",
	}
	_, err := relay.New(wrong)
	if err == nil || strings.Contains(err.Error(), "secret") {
		t.Fatal(err)
	}
	for field, value := range reflect.ValueOf(wrong).Fields() {
		if !value.IsZero() && !regexp.MustCompile(`(: |\n)`+field.Name+`\b`).MatchString(err.Error()) {
			t.Errorf("%s is missing in\n%v", field.Name, err)
		}
	}
	if _, err := relay.New(relay.Config{}); strings.Count(fmt.Sprint(err), "is required") != 2 {
		t.Errorf("without Database and AMQPURLs: %v", err)
	}
}
