package config

import (
	"regexp"
	"slices"
	"strings"
)

// otherVariable matches the variables that begin with OUTBOX_ but are no settings: those of the tests, and those that Kubernetes sets for a
// service with a name such as outbox-relay.
var otherVariable = regexp.MustCompile(`^OUTBOX_(TEST_|FAILPOINT)|_SERVICE_HOST$|_PORT(_|$)`)

// UnknownVariable is an environment variable that looks like a setting, but is none.
type UnknownVariable struct {
	Name   string
	Advice string
}

// FindUnknownVariables returns the unknown variables that begin with OUTBOX_. environ is a result of [os.Environ].
func FindUnknownVariables(environ []string) (unknown []UnknownVariable) {
	known := []string{"OUTBOX_CONFIG"}
	for _, flag := range flagsByName() {
		known = append(known, flag.Envs...)
	}
	slices.Sort(known) // so that DATABASE_URL_FILE wins over DATABASE_URL
	for _, assignment := range environ {
		name, _, _ := strings.Cut(assignment, "=")
		if !strings.HasPrefix(name, "OUTBOX_") || slices.Contains(known, name) || otherVariable.MatchString(name) {
			continue
		}
		v := UnknownVariable{name, "outbox-relay run --help lists the variables"}
		for _, similar := range known {
			if strings.Contains(name, similar) {
				v.Advice = "did you mean " + similar + "?"
			}
		}
		unknown = append(unknown, v)
	}
	return unknown
}
