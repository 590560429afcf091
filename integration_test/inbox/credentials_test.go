package inbox_test

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/outbox-relay/outbox-relay/inbox"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// The password changes while the consumer is connected. It needs the new one for its first dead letter, and after a lost connection.
func TestConsumerFollowsNewCredentials(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	dead := env.acceptDead()
	user := env.queue
	eval := func(expression string) { stacktest.Rabbitmqctl(t, "eval", fmt.Sprintf(expression, user)) }
	eval(`ok = rabbit_auth_backend_internal:add_user(<<"%s">>, <<"first-secret">>, <<"test">>).`)
	t.Cleanup(func() { eval(`ok = rabbit_auth_backend_internal:delete_user(<<"%s">>, <<"test">>).`) })
	eval(`ok = rabbit_auth_backend_internal:set_permissions(<<"%s">>, <<"/">>, <<".*">>, <<".*">>, <<".*">>, <<"test">>).`)
	_, address, _ := strings.Cut(env.amqp.URL, "@")
	var password atomic.Value
	password.Store("first-secret")
	var calls atomic.Int64
	o := env.failingOptions()
	o.AMQPURLs, o.ReadAMQPURLs = nil, func() ([]string, error) {
		switch calls.Add(1) {
		case 1:
			return []string{"amqp://" + user + ":not/encoded-secret@" + address}, nil
		case 2:
			return nil, errors.New("no such file")
		case 3:
			return nil, nil
		}
		return []string{fmt.Sprintf("amqp://%s:%s@%s", user, password.Load(), address)}, nil
	}
	env.consume(o)
	env.publishMany(1, "{}", nil)
	env.await(1, inbox.Handled)

	eval(`ok = rabbit_auth_backend_internal:change_password(<<"%s">>, <<"second-secret">>, <<"test">>).`)
	password.Store("second-secret")
	env.publishMany(1, "poison", nil)
	stacktest.Await(t, dead, "the dead letter")
	env.amqp.Cut()
	env.amqp.Resume(t)
	env.publishMany(1, "{}", nil)
	env.await(2, inbox.Handled)
	if logs := env.logs.String(); strings.Contains(logs, "encoded") || !strings.Contains(logs, "not an AMQP URL") {
		t.Error("the log has to report the wrong URL, without its password")
	}
}
