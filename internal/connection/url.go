package connection

import (
	"errors"
	"net/url"
	"regexp"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgxpool"
	amqp "github.com/rabbitmq/amqp091-go"
)

// Hints in error messages about URLs.
const (
	percentEncodeHint = "in user and password write @ : / ? # % as %40 %3A %2F %3F %23 %25, and other special characters likewise"
	removeQuotesHint  = "has quotes around it: remove them (docker --env-file makes them a part of the value)"
)

// keywordValue matches the start of keyword=value pairs, such as "host=localhost dbname=shop".
var keywordValue = regexp.MustCompile(`^[A-Za-z_]\w*\s*=`)

// ParseDatabaseURL parses a PostgreSQL URL or keyword=value pairs, like [pgxpool.ParseConfig], which also reads libpq's PG* environment
// variables. Its errors contain no password, unlike those of pgxpool. The returned configuration also sets the session parameters that this
// program's SQL needs, such as DateStyle.
func ParseDatabaseURL(text string) (*pgxpool.Config, error) {
	text = strings.TrimSpace(text) // because files with secrets often end with a line break
	isURL := strings.HasPrefix(text, "postgres://") || strings.HasPrefix(text, "postgresql://")
	switch {
	case strings.IndexAny(text, `"'`) == 0 || isURL && hasQuotes(text):
		return nil, errors.New(removeQuotesHint)
	case text != "" && !isURL && !keywordValue.MatchString(text):
		return nil, errors.New("must begin with postgres:// or postgresql://, or be keyword=value pairs such as host=... dbname=...")
	}
	// Reject URLs in which pgx would take a part of the password for the host or the database, because errors contain the names of the host
	// and the database. For example, postgres://user:12/34@host/db would be the host "user", the port 12 and the database "34@host/db", and
	// postgres://user:12@34@host/db the host "34@host".
	userAndHost, rest := splitHost(text, "/")
	path, _, _ := strings.Cut(rest, "?")
	if isURL && (strings.Contains(path, "@") || strings.Count(userAndHost, "@") > 1) {
		return nil, errors.New("has an @ in the wrong place; " + percentEncodeHint)
	}
	config, err := pgxpool.ParseConfig(text)
	if err != nil {
		return nil, errors.New(redactParseError(err.Error()))
	}
	if _, ok := config.ConnConfig.RuntimeParams["schema"]; ok { // as in the URLs of Prisma
		return nil, errors.New("has the parameter schema, which PostgreSQL does not know: remove it; --schema names the schema of the outbox")
	}
	PrepareSessions(config.ConnConfig)
	return config, nil
}

// redactParseError returns the reason in an error message of pgx about a URL. Such a message has the form "cannot parse `URL`: reason
// (detail)". redactParseError removes the URL and usually the detail, because they may contain a password.
func redactParseError(message string) string {
	const endOfURL = "`: "
	at := strings.LastIndex(message, endOfURL)
	if at < 0 {
		return "can't be parsed"
	}
	reason := message[at+len(endOfURL):]
	switch {
	case strings.HasPrefix(reason, "failed to parse as URL"):
		return "is not a PostgreSQL URL, such as postgres://user@host:5432/database; " + percentEncodeHint
	case strings.HasPrefix(reason, "failed to parse as keyword/value"):
		return "is neither a URL such as postgres://user@host:5432/database nor keyword=value pairs such as host=... dbname=..."
	case strings.HasPrefix(reason, "failed to configure TLS"), strings.HasPrefix(reason, "failed to read service"):
		return reason // the detail names only a file
	}
	reason, _, _ = strings.Cut(reason, " (")
	return reason
}

// ParseAMQPURL parses an AMQP URL. Its errors contain no password, unlike those of amqp.ParseURI.
func ParseAMQPURL(text string) (amqp.URI, error) {
	if hasQuotes(text) {
		return amqp.URI{}, errors.New(removeQuotesHint)
	}
	uri, err := amqp.ParseURI(text)
	var urlErr *url.Error
	switch {
	case errors.As(err, &urlErr):
		return uri, errors.New("is not a URL such as amqp://user:password@host:5672/vhost; " + percentEncodeHint)
	case errors.Is(err, strconv.ErrRange) || err == nil && (uri.Port < 1 || uri.Port > 65535):
		return uri, errors.New("the port must be 1 to 65535")
	case err != nil:
		reason, _, _ := strings.Cut(err.Error(), ": ") // the rest of the message contains the URL
		return uri, errors.New(reason)
	case strings.Contains(uri.Host, ","):
		return uri, errors.New("each URL of the list must begin with amqp:// or amqps://")
	}
	if _, rest := splitHost(text, "/?#"); strings.Contains(rest, "@") { // the parser has taken a part of the user or password for the host
		return uri, errors.New("has an @ after the host; " + percentEncodeHint)
	}
	return uri, nil
}

// hasQuotes reports whether text begins or ends with a quote.
func hasQuotes(text string) bool {
	return strings.IndexAny(text, `"'`) == 0 || strings.LastIndexAny(text, `"'`) == len(text)-1
}

// splitHost removes the scheme from a URL, and splits the rest after the host. The host ends before the first of the characters in
// terminators, which differ between the parsers of pgx and amqp091-go.
func splitHost(text, terminators string) (userAndHost, rest string) {
	_, text, _ = strings.Cut(text, "://")
	if end := strings.IndexAny(text, terminators); end >= 0 {
		return text[:end], text[end:]
	}
	return text, ""
}
