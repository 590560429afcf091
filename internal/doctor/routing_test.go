package doctor

import (
	"testing"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/admin"
)

func TestRoutingOfRelaysIsCompared(t *testing.T) {
	relay := func(routing *event.Routing, ageSeconds float64) admin.ConnectedRelay {
		return admin.ConnectedRelay{Report: &event.Report{Routing: routing}, ReportAgeSeconds: &ageSeconds}
	}
	for name, test := range map[string]struct {
		other admin.ConnectedRelay
		want  Level
	}{
		"the same":      {relay(&event.Routing{}, 60), OK},
		"vhost":         {relay(&event.Routing{Vhost: "other"}, 60), Warning},
		"exchange":      {relay(&event.Routing{Exchange: "other"}, 60), Warning},
		"routing key":   {relay(&event.Routing{RoutingKey: "other"}, 60), Warning},
		"old report":    {relay(&event.Routing{Vhost: "other"}, 600), OK},
		"no broker yet": {relay(nil, 1), OK},
		"no report yet": {admin.ConnectedRelay{}, OK},
	} {
		if f := CheckRouting([]admin.ConnectedRelay{relay(&event.Routing{}, 1), test.other}); f.Level != test.want {
			t.Errorf("%s: %+v", name, f)
		}
	}
}
