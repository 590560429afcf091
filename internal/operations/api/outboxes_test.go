package api_test

import (
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
	"github.com/outbox-relay/outbox-relay/internal/operations/api"
)

func TestManyOutboxes(t *testing.T) {
	t.Parallel()
	shard := newTestAPI(t, nil)
	id := shard.insertDead(1)[0]
	s := newTestAPI(t, func(o *api.Options) {
		o.Outboxes = &admin.Directory{Timeout: o.ReadTimeout, List: func() []admin.ServedOutbox {
			return []admin.ServedOutbox{{Name: "a", Schema: "outbox", DB: o.DB.(*pgxpool.Pool)}, {Name: "b", Schema: "outbox", DB: shard.db}}
		}}
	})
	s.insertDead(2)
	const body = `{"filter": {"status": ["DEAD"]}, "reason": "why"}`
	s.want(401, "GET", "/api/status", "", "token", "Authorization", "")
	s.want(400, "POST", "/api/discard", body, "?outbox=NAME")
	s.want(400, "POST", "/api/discard?outbox=a&outbox=b", body, "?outbox=NAME")
	s.want(404, "POST", "/api/discard?outbox=", body, "there is no outbox")
	shard.want(404, "POST", "/api/discard?outbox=a", body, "has only the outbox")
	s.want(200, "POST", "/api/discard?outbox=a", body, `"done":2`)
	if !strings.Contains(s.log.String(), "outbox=a ") {
		t.Errorf("the log does not name the outbox: %s", s.log.String())
	}
	s.want(200, "GET", "/api/status", "", `"state":"failure"},{"counts":{"dead":0,`)
	s.want(200, "GET", "/api/status?outbox=b", "", `"DEAD":1`)
	s.want(200, "GET", "/api/events?outbox=b&status=DEAD", "", id)
	s.want(200, "GET", "/api/events/"+id+"?outbox=b", "", "outbox-relay redeliver --outbox b ")
	s.want(404, "GET", "/api/events/"+id+"?outbox=a", "", id)
}
