package connection

import (
	"crypto/rand"
	"os"
	"strconv"
	"strings"
)

// MaxInstanceLength is the maximum length of a relay's name, in bytes. PostgreSQL allows 63 for an application_name, whose prefix needs
// the rest.
const MaxInstanceLength = 41

// InstanceName returns a name that no other relay has, made of the host's name and the process id. A name that is too long is cut at the
// start, because the names of a deployment's pods differ at the end. Random letters follow if other relays may share the process, or if the
// process id is 1, because several containers may share the host's name (network_mode: host).
func InstanceName(sharesProcess bool) string {
	host, err := os.Hostname()
	if err != nil {
		host = "unknown"
	}
	process := strconv.Itoa(os.Getpid())
	if sharesProcess || process == "1" {
		process += "-" + strings.ToLower(rand.Text()[:5])
	}
	name := PrintableASCII(host) + "/" + process
	return name[max(len(name)-MaxInstanceLength, 0):]
}

// PrintableASCII replaces each character that PostgreSQL does not keep in an application_name by a question mark.
func PrintableASCII(text string) string {
	return strings.Map(func(r rune) rune {
		if r < ' ' || r > '~' {
			return '?'
		}
		return r
	}, text)
}
