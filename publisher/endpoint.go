package publisher

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"strconv"

	amqp "github.com/rabbitmq/amqp091-go"
)

// endpoint is the address of a RabbitMQ node.
type endpoint struct {
	url      string // the URL as configured, with the password
	uri      amqp.URI
	redacted string // the URL without the user and the password, for logs and errors
}

// readEndpoints returns the current addresses of the RabbitMQ nodes. The error names all URLs that are wrong.
func (o *Options) readEndpoints() ([]endpoint, error) {
	urls, err := o.URLs()
	endpoints := make([]endpoint, len(urls))
	for i, url := range urls {
		var parseErr error
		if endpoints[i], parseErr = parseEndpoint(url); parseErr != nil {
			err = errors.Join(err, fmt.Errorf("URL number %d: %w", i+1, parseErr))
		}
	}
	return endpoints, err
}

// parseEndpoint parses an AMQP URL. The error does not quote the URL or the parser's message, because both may contain the password.
func parseEndpoint(text string) (endpoint, error) {
	uri, err := amqp.ParseURI(text)
	if err != nil {
		return endpoint{}, errors.New("is not an AMQP URL")
	}
	redacted := url.URL{Scheme: uri.Scheme, Host: net.JoinHostPort(uri.Host, strconv.Itoa(uri.Port)), Path: "/"}
	if uri.Vhost != "/" {
		redacted.Path, redacted.RawPath = "/"+uri.Vhost, "/"+url.PathEscape(uri.Vhost)
	}
	return endpoint{url: text, uri: uri, redacted: redacted.String()}, nil
}

// tlsConfig returns the TLS settings for a new connection, or nil. It reads the files each time, because a certificate may have been renewed.
// If o does not name a file, the URL's parameters are used (https://www.rabbitmq.com/docs/uri-query-parameters).
func (o *Options) tlsConfig(uri amqp.URI) (*tls.Config, error) {
	if uri.Scheme != "amqps" {
		return nil, nil
	}
	config := &tls.Config{MinVersion: tls.VersionTLS12, ServerName: cmp.Or(uri.ServerName, uri.Host)}
	if name := cmp.Or(o.CAFile, uri.CACertFile); name != "" {
		pem, err := readFile("the CA file", name)
		if err != nil {
			return nil, err
		}
		config.RootCAs = x509.NewCertPool()
		if !config.RootCAs.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("reading the CA file %s: it contains no PEM certificate", name)
		}
	}
	cert, key := cmp.Or(o.CertFile, uri.CertFile), cmp.Or(o.KeyFile, uri.KeyFile)
	if (cert == "") != (key == "") {
		return nil, errors.New("a client certificate needs both a certificate file and a key file")
	}
	if cert != "" {
		certPEM, certErr := readFile("the client certificate", cert)
		keyPEM, keyErr := readFile("the key of the client certificate", key)
		if err := cmp.Or(certErr, keyErr); err != nil {
			return nil, err
		}
		pair, err := tls.X509KeyPair(certPEM, keyPEM)
		if err != nil {
			return nil, fmt.Errorf("reading the client certificate %s and its key %s: %w", cert, key, err)
		}
		config.Certificates = []tls.Certificate{pair}
	}
	return config, nil
}

// readFile returns the contents of a file. The error has the description instead of the name, because somebody may have given a private key
// in place of the name of its file.
func readFile(description, name string) ([]byte, error) {
	contents, err := os.ReadFile(name)
	if pathErr, ok := errors.AsType[*os.PathError](err); ok {
		return nil, fmt.Errorf("reading %s: %w", description, pathErr.Err)
	}
	return contents, err
}
