package main

import (
	"errors"

	"github.com/outbox-relay/outbox-relay/internal/stack"
)

// proxies are the proxies to all nodes of RabbitMQ, or to all PostgreSQL servers.
type proxies []*stack.Proxy

func newProxies(urls ...string) (proxies, error) {
	var l proxies
	for _, url := range urls {
		proxy, err := stack.NewProxy(url)
		if err != nil {
			l.Close()
			return nil, err
		}
		l = append(l, proxy)
	}
	return l, nil
}

// vhostURLs returns the URLs of a vhost, for proxies to RabbitMQ.
func (l proxies) vhostURLs(vhost string) []string {
	urls := make([]string, len(l))
	for i, proxy := range l {
		urls[i] = proxy.URL + vhost
	}
	return urls
}

// ForEach calls how for each proxy.
func (l proxies) ForEach(how func(*stack.Proxy)) {
	for _, proxy := range l {
		how(proxy)
	}
}

// Resume restores all proxies.
func (l proxies) Resume() error {
	var failed []error
	for _, proxy := range l {
		failed = append(failed, proxy.Resume())
	}
	return errors.Join(failed...)
}

// Close closes all proxies.
func (l proxies) Close() { l.ForEach((*stack.Proxy).Close) }
