package relay_test

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox-relay/outbox-relay/internal/config"
	"github.com/outbox-relay/outbox-relay/relay"
)

func TestDefaultsAreThoseOfTheCommand(t *testing.T) {
	var settings config.Settings
	must(must(config.NewLoader(func(string) (string, bool) { return "", false }).Parser(&settings)).Parse(nil))
	want := settings.Configs[0]
	got := relay.NewConfig(want.Database)
	got.ReadAMQPURLs, want.ReadAMQPURLs = nil, nil
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got  %+v\nwant %+v", got, want)
	}
}

// The tests of internal/config cover the values that flags can have.
func TestNewNamesEachWrongSetting(t *testing.T) {
	c := relay.NewConfig(&pgxpool.Config{}, "amqp://user:12/secret@host")
	c.Listen, c.DelayedExchanges, c.BatchSize = &pgxpool.Config{}, []string{""}, 0
	_, err := relay.New(relay.Options{}, c)
	for _, setting := range []string{"database-url", "listen-url", "amqp-url", "delayed-exchanges", "batch-size"} {
		if text := fmt.Sprint(err); !strings.Contains(text, ": "+setting+": ") || strings.Contains(text, "secret") {
			t.Errorf("want %s and no password in\n%s", setting, text)
		}
	}
	good := relay.NewConfig(must(pgxpool.ParseConfig("")), "amqp://host")
	if _, err := relay.New(relay.Options{Instance: "Zürich"}, good); err == nil {
		t.Error("an Instance that is not ASCII is accepted")
	}
	for _, configs := range [][]relay.Config{nil, {{}}} {
		if _, err := relay.New(relay.Options{}, configs...); err == nil {
			t.Errorf("%v is accepted", configs)
		}
	}

	var list []relay.Config
	for _, nameAndSchema := range [][2]string{{"a", "a"}, {"a", "b"}, {"c", "a"}, {"d.d", "d"}, {"", "e"}, {"f", "pg_f"}, {"g", "g"}} {
		good.Name, good.Schema = nameAndSchema[0], nameAndSchema[1]
		list = append(list, good)
	}
	var wrong []int
	for _, p := range relay.Check(list...) {
		wrong = append(wrong, p.Index)
	}
	if !slices.Equal(wrong, []int{1, 2, 3, 4, 5}) {
		t.Errorf("the wrong Configs of the list are %v", wrong)
	}
}
