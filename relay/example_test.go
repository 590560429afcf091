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

	r, err := relay.New(relay.Config{
		Database: pool.Config(), // the relay opens connections of its own
		AMQPURLs: []string{os.Getenv("AMQP_URL")},
		Exchange: "amq.topic",
	})
	if err != nil {
		log.Panic(err)
	}
	if err := r.Run(ctx); err != nil { // until ctx is done
		log.Panic(err)
	}
	// Output: order.created {"total": 42}
}
