//go:build !failpoints

// Package failpoint kills or suspends the process at a named point of the code, so that tests can check that no event is lost if the relay
// crashes there. It does nothing unless the program is built with the tag failpoints.
//
// The points of the relay, in the order in which an event passes them:
//
//	claimed    The claim is committed in the table, but nothing has been sent yet.
//	sent       The event has been sent, but the relay has not waited for its confirm yet.
//	confirmed  The outcome is known, but has not been written to the table yet.
//	marked    The outcome has been written to the table, but is not in the metrics yet.
//
// examples/payments has further points.
package failpoint

import "github.com/outbox-relay/outbox-relay/event"

// Here marks a point of the code where tests can kill the process. The parameters are the name of the point, and the events that the relay
// is publishing. In this build, without the tag failpoints, Here does nothing.
func Here(string, ...event.Event) {}
