package config

import (
	"strings"

	"github.com/outbox-relay/outbox-relay/internal/connection"
)

// valueInFile is the start of messages about a wrong value in a file, such as the URL in the file that --amqp-url-file names.
const valueInFile = "the value in this file "

// checkDatabaseURL adds a problem if the URL in text can't be parsed. If file is set, it checks the URL in this file instead.
func (l *Loader) checkDatabaseURL(flag, text, file string) {
	if file != "" {
		value, ok := l.readFlagFile(flag, file, text != "")
		if _, err := connection.ParseDatabaseURL(value); ok && err != nil {
			l.AddProblem(flag+"-file", file, valueInFile+err.Error())
		}
		return
	}
	if _, err := connection.ParseDatabaseURL(text); err != nil {
		reason := err.Error()
		if text == "" {
			reason = "libpq's PG* variables are used instead, and they are wrong: " + reason
		}
		l.AddProblem(flag, text, reason)
	}
}

// checkAMQPURLs adds a problem for the first URL that is wrong. It also adds one if certificates are set, but no URL uses TLS (amqps://).
// It checks the URLs of the entries, too, and reports whether any URL uses TLS.
func (l *Loader) checkAMQPURLs(b *Broker) (hasTLS bool) {
	for _, e := range l.entries {
		if e.HasAMQPURL() && e.checkAMQPURLs(&Broker{AMQPURLs: e.AMQPURLs, AMQPURLFile: e.AMQPURLFile}) {
			hasTLS = true
		}
	}
	urls := b.AMQPURLs
	addProblem := func(text, reason string) { l.AddProblem("amqp-url", text, reason) }
	if b.AMQPURLFile != "" {
		text, ok := l.readFlagFile("amqp-url", b.AMQPURLFile, len(urls) > 0)
		if !ok {
			return hasTLS
		}
		urls = splitURLs(text)
		addProblem = func(_, reason string) { l.AddProblem("amqp-url-file", b.AMQPURLFile, valueInFile+reason) }
	}
	if len(urls) == 0 {
		addProblem("", "must name at least one amqp:// or amqps:// URL")
	}
	for _, text := range urls {
		uri, err := connection.ParseAMQPURL(text)
		if err != nil {
			addProblem(text, err.Error())
			return hasTLS
		}
		hasTLS = hasTLS || uri.Scheme == "amqps"
	}
	if !hasTLS && b.AMQPCAFile+b.AMQPCertFile+b.AMQPKeyFile != "" {
		addProblem(strings.Join(urls, ","), "has no amqps:// URL, so the files for TLS would not be used")
	}
	return hasTLS
}
