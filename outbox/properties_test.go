package outbox

import (
	"testing"
	"time"
)

func TestOnlyPropertiesThatAreSetAreEncoded(t *testing.T) {
	for want, p := range map[string]Properties{
		`{"priority":5}`:                       {Priority: 5},
		`{"timestamp":"1970-01-01T00:01:00Z"}`: {Timestamp: time.Unix(60, 0)},
	} {
		got, err := p.encode()
		if err != nil {
			t.Fatal(err)
		}
		if *got != want {
			t.Errorf("got %s, want %s", *got, want)
		}
	}
}
