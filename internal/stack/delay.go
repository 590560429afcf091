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
	oneWay := (roundTrip / 2).Truncate(time.Millisecond) // because Go's timers round up to milliseconds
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
			goroutines.Go(func() { copyDelayed(server, client, oneWay) })
			goroutines.Go(func() { copyDelayed(client, server, roundTrip-oneWay) })
		}
	})
	return u.String(), func() { _ = listener.Close(); goroutines.Wait() }, nil
}

// copyDelayed copies data with a delay until from ends, and then closes to. It goes on reading while data waits, so the delay does not limit
// the throughput.
func copyDelayed(to, from net.Conn, delay time.Duration) {
	type packet struct {
		data []byte
		due  time.Time
	}
	packets := make(chan packet, 4096)
	go func() {
		defer close(packets)
		buffer := make([]byte, 64<<10)
		for {
			n, err := from.Read(buffer)
			if err != nil {
				return
			}
			packets <- packet{bytes.Clone(buffer[:n]), time.Now().Add(delay)}
		}
	}()
	for p := range packets {
		time.Sleep(time.Until(p.due))
		_, _ = to.Write(p.data) // if the connection is broken, the copy in the other direction closes from
	}
	_ = to.Close()
}
