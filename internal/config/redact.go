package config

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/outbox-relay/outbox-relay/internal/connection"
)

// urlSeparator matches the comma after a URL in a list.
var urlSeparator = regexp.MustCompile(`,\s*(?:[A-Za-z][A-Za-z0-9+.-]*://|$)`)

// formatValue formats a value for error messages. Text is quoted, its passwords are masked, and its length is limited.
func formatValue(value any) string {
	text, ok := value.(string)
	if !ok {
		return fmt.Sprint(value)
	}
	text = connection.Redact(text)
	const maxLength = 200
	if len(text) > maxLength {
		return fmt.Sprintf("%q and so on", strings.ToValidUTF8(text[:maxLength], ""))
	}
	return fmt.Sprintf("%q", text)
}

// splitURLs splits a list of URLs at the commas that are followed by a scheme such as amqp://, or by nothing. Other commas can be part of a
// password.
func splitURLs(text string) []string {
	var urls []string
	for rest := strings.TrimSpace(text); rest != ""; rest = strings.TrimSpace(rest) {
		url := rest
		rest = ""
		if comma := urlSeparator.FindStringIndex(url); comma != nil {
			url, rest = url[:comma[0]], url[comma[0]+1:]
		}
		urls = append(urls, strings.TrimSpace(url))
	}
	return urls
}
