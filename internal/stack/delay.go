package stack

import (
	"bytes"
	"net"
	"net/url"
	"sync"
	"time"
)

// StartDelayingProxy starts a proxy on a loopback port that adds roundTrip to each round trip to the server of a URL. stop waits until the
// clients have closed their connections.
func StartDelayingProxy(serverURL string, roundTrip time.Duration) (proxyURL string, stop func(), err error) {
	u, err := url.Parse(serverURL)
	if err != nil {
		return "", nil, err
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", nil, err
	}
	address := u.Host
	u.Host = listener.Addr().String()
	var goroutines sync.WaitGroup
	goroutines.Go(func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return // stop has closed the listener
			}
			server, err := net.Dial("tcp", address)
			if err != nil {
				_ = client.Close()
				continue
			}
			goroutines.Go(func() { copyDelayed(server, client, oneWay(roundTrip, ToServer)) })
			goroutines.Go(func() { copyDelayed(client, server, oneWay(roundTrip, ToClient)) })
		}
	})
	return u.String(), func() { _ = listener.Close(); goroutines.Wait() }, nil
}

// oneWay returns the part of a round trip by which data in the direction d is delayed.
func oneWay(roundTrip time.Duration, d Direction) time.Duration {
	half := (roundTrip / 2).Truncate(time.Millisecond) // because Go's timers round up to milliseconds
	if d == ToServer {
		return half
	}
	return roundTrip - half
}

// copyDelayed copies data with a delay until from ends, and then closes to.
func copyDelayed(to, from net.Conn, delay time.Duration) {
	w := &delayedWriter{to: to}
	buffer := make([]byte, 64<<10)
	for {
		n, err := from.Read(buffer)
		if err != nil {
			break
		}
		_ = w.write(buffer[:n], delay) // if the connection is broken, the copy in the other direction closes from
	}
	w.flush()
	_ = to.Close()
}

// delayedWriter writes data to a connection later, in the same order. The data waits in a queue, so the delay does not
// limit the throughput. Only one goroutine may use a delayedWriter, and must call flush at the end.
type delayedWriter struct {
	to      net.Conn
	packets chan packet // nil while there is no delay
	writing sync.WaitGroup
}

type packet struct {
	data []byte
	due  time.Time
}

// write queues a copy of data. If delay is 0, it writes directly instead, and only then can it return an error.
func (w *delayedWriter) write(data []byte, delay time.Duration) error {
	if delay == 0 {
		w.flush()
		_, err := w.to.Write(data)
		return err
	}
	due := time.Now().Add(delay)
	if w.packets == nil {
		w.packets = make(chan packet, 4096)
		w.writing.Go(func() {
			for p := range w.packets {
				time.Sleep(time.Until(p.due))
				_, _ = w.to.Write(p.data) // the reader of the connection notices if it is broken
			}
		})
	}
	w.packets <- packet{bytes.Clone(data), due}
	return nil
}

// flush waits until the queued data is written.
func (w *delayedWriter) flush() {
	if w.packets != nil {
		close(w.packets)
		w.writing.Wait()
		w.packets = nil
	}
}
