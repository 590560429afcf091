package main

import (
	"bytes"
	"context"
	"errors"
	"net"
	"net/url"
	"sync"
	"time"
)

// distantRoundTrip is the time that the proxies of distant add to each round trip.
const distantRoundTrip = 10 * time.Millisecond

// distant is an outbox-relay that is far from both servers. Writers and consumers are near them.
type distant struct{ outbox }

func (distant) start(ctx context.Context, sb *sandbox) (running, error) {
	proxied := *sb
	var all runningParts
	for _, serverURL := range []*string{&proxied.databaseURL, &proxied.amqpURL} {
		proxyURL, proxy, err := startDelayingProxy(ctx, *serverURL)
		if err != nil {
			return nil, errors.Join(err, all.stop())
		}
		*serverURL, all = proxyURL, append(all, proxy)
	}
	relay, err := outbox{kill: true}.start(ctx, &proxied)
	if err != nil {
		return nil, errors.Join(err, all.stop())
	}
	return append(runningParts{relay}, all...), nil
}

// runningParts are stopped one after another.
type runningParts []running

func (parts runningParts) stop() (err error) {
	for _, part := range parts {
		err = errors.Join(err, part.stop())
	}
	return err
}

// startDelayingProxy starts a proxy on a loopback port. Stopping it waits until its clients have closed their connections.
func startDelayingProxy(ctx context.Context, serverURL string) (proxyURL string, proxy running, err error) {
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
	return u.String(), startBackground(ctx, func(ctx context.Context) error {
		var goroutines sync.WaitGroup
		defer goroutines.Wait()
		goroutines.Go(func() { <-ctx.Done(); _ = listener.Close() })
		for {
			client, err := listener.Accept()
			if err != nil {
				return errors.Join(ctx.Err(), err)
			}
			server, err := net.Dial("tcp", address)
			if err != nil {
				return errors.Join(err, client.Close())
			}
			goroutines.Go(func() { copyDelayed(server, client) })
			goroutines.Go(func() { copyDelayed(client, server) })
		}
	}), nil
}

// copyDelayed copies data with a delay of half a round trip until from ends, and then closes to. It goes on reading while data waits, so
// the delay does not limit the throughput.
func copyDelayed(to, from net.Conn) {
	type packet struct {
		data []byte
		due  time.Duration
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
			packets <- packet{bytes.Clone(buffer[:n]), now() + distantRoundTrip/2}
		}
	}()
	for p := range packets {
		time.Sleep(p.due - now())
		_, _ = to.Write(p.data) // if the connection is broken, the copy in the other direction closes from
	}
	_ = to.Close()
}
