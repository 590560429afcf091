package publisher

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestHowLongAnOutboxKeepsItsOwnConnection(t *testing.T) {
	for name, test := range map[string]struct {
		lossesAfter []time.Duration // each after the one before
		want        time.Duration
	}{
		"never lost": {nil, time.Minute},
		"lost twice": {[]time.Duration{31 * time.Second, 17 * time.Minute}, 31*time.Second + 17*time.Minute + time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				o := options("amqp://localhost")
				o.ConfirmTimeout = 30 * time.Second
				p, err := NewPool(o, nil)
				if err != nil {
					t.Fatal(err)
				}
				c := newOwnConnection("a", o, p.shared.router)
				began := time.Now()
				go func() {
					for _, wait := range test.lossesAfter {
						time.Sleep(wait)
						c.onLoss([]string{"a"})
					}
				}()
				p.awaitRecovery(t.Context(), c)
				if got := time.Since(began); got != test.want {
					t.Errorf("it returns after %s, want %s", got, test.want)
				}
			})
		})
	}
}
