package connection

import (
	"regexp"
	"strings"
)

// Regular expressions for parts of URLs and of keyword=value pairs.
var (
	urlScheme         = regexp.MustCompile(`^["'\s]*(?:jdbc:)?[A-Za-z][A-Za-z0-9+.-]*://`) // start of a URL, such as postgres://
	passwordAndRest   = regexp.MustCompile(`(?is)(pass[a-z0-9%]*|pwd)(\s*=).*$`)           // such as password=secret, and all text after it
	hostWithValidPort = regexp.MustCompile(`^(\[[^\]]*\]|[^:]*)(:[0-9]*)?$`)               // such as localhost or localhost:5432
)

// mask is the text that replaces a password.
const mask = "***"

// Redact replaces the password in a URL or a list of keyword=value pairs by asterisks. The text need not be valid. If the end of the
// password is not certain, Redact masks more than the password, such as everything up to the last @.
func Redact(text string) string {
	start := urlScheme.FindString(text)
	rest := text[len(start):]
	if at := strings.LastIndexByte(rest, '@'); at >= 0 {
		if user, _, ok := strings.Cut(rest[:at], ":"); ok {
			rest = user + ":" + mask + rest[at:]
		}
	} else if start != "" {
		// Without an @, as in postgres://user:secret, the password is in the place of the port. So if a port is not valid, mask everything after
		// the user.
		authority, _, _ := strings.Cut(rest, "/")
		authority, _, _ = strings.Cut(authority, "?")
		for _, host := range strings.Split(authority, ",") {
			if !hostWithValidPort.MatchString(host) {
				user, _, _ := strings.Cut(rest, ":")
				rest = user + ":" + mask
				break
			}
		}
	}
	return start + passwordAndRest.ReplaceAllString(rest, "$1$2"+mask)
}
