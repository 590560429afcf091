package inbox

import (
	"sync"

	amqp "github.com/rabbitmq/amqp091-go"
)

// orderingKey is equal for messages that must be handled one after another.
type orderingKey struct {
	source, key string
	deliveryTag uint64 // set only if the event has no key, so that it waits for no other event
}

func orderingKeyOf(d *amqp.Delivery) orderingKey {
	var k orderingKey
	k.source, _ = d.Headers["x-outbox-source"].(string)
	if k.key, _ = d.Headers["x-outbox-ordering-key"].(string); k.key == "" {
		k.deliveryTag = d.DeliveryTag
	}
	return k
}

// backlog contains the unfinished messages of a session, by ordering key. Any goroutine may call the methods.
type backlog struct {
	mu      sync.Mutex
	keys    map[orderingKey]*keyBacklog // an entry for each key that has a current message
	blocked int                         // number of messages that have failed, or wait behind one that has
}

type keyBacklog struct {
	waiting   []*amqp.Delivery // the messages behind the current one, oldest first
	isBlocked bool             // whether the current message has failed
}

// add adds a message, and reports whether it is now the current one of its key. Otherwise next returns it later.
func (b *backlog) add(key orderingKey, d *amqp.Delivery) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	k := b.keys[key]
	if k == nil {
		b.keys[key] = &keyBacklog{}
		return true
	}
	k.waiting = append(k.waiting, d)
	if k.isBlocked {
		b.blocked++
	}
	return false
}

// block records that the key's current message has failed.
func (b *backlog) block(key orderingKey) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if k := b.keys[key]; !k.isBlocked {
		k.isBlocked = true
		b.blocked += 1 + len(k.waiting)
	}
}

// next removes the key's current message. It returns the new current one, or nil if none is waiting.
func (b *backlog) next(key orderingKey) *amqp.Delivery {
	b.mu.Lock()
	defer b.mu.Unlock()
	k := b.keys[key]
	if k.isBlocked {
		k.isBlocked = false
		b.blocked -= 1 + len(k.waiting)
	}
	if len(k.waiting) == 0 {
		delete(b.keys, key)
		return nil
	}
	d := k.waiting[0]
	k.waiting[0] = nil // so that the body can be freed
	k.waiting = k.waiting[1:]
	return d
}

func (b *backlog) countBlocked() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.blocked
}
