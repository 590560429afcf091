package relay_test

import (
	"log"
	"os"

	"github.com/outbox-relay/outbox-relay/relay"
)

// A service runs the relay beside its own work.
func Example() {
	ctx, pool, closeShop := openShop() // has an event in its outbox, and a consumer that prints it and then ends ctx
	defer closeShop()

	config := relay.NewConfig(pool.Config(), os.Getenv("AMQP_URL")) // the relay opens connections of its own
	config.Exchange = "amq.topic"
	r, err := relay.New(relay.Options{}, config)
	if err != nil {
		log.Panic(err)
	}
	if err := r.Run(ctx); err != nil { // until ctx is done
		log.Panic(err)
	}
	// Output: order.created {"total": 42}
}
