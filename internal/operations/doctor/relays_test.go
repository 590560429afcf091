package doctor

import (
	"slices"
	"strings"
	"testing"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
	"github.com/outbox-relay/outbox-relay/internal/setup"
)

func healthyRelay(name string) admin.ConnectedRelay {
	routing := &event.Routing{
		Vhost: "/", Exchange: "outbox", RoutingKey: "{{.EventType}}", Outbox: "outbox", Nodes: []string{"a:5672", "b:5672"}, Cluster: "rabbit@a",
		Policies: map[string]string{"unroutable": "retry"},
	}
	return admin.ConnectedRelay{
		Name: name, ReportAgeSeconds: new(3000.0), ConnectedSeconds: new(9000.0), IdleSeconds: new(10.0),
		Report: &event.Report{ScanIntervalSeconds: 5, Routing: routing, State: &event.RelayState{}},
	}
}

func TestReportOfAStandby(t *testing.T) {
	type relay = admin.ConnectedRelay
	for name, test := range map[string]struct {
		change func(*relay)
		want   string // a part of the only finding; empty if there is none
	}{
		"healthy":                {func(*relay) {}, ""},
		"older version":          {func(r *relay) { r.Report = &event.Report{} }, ""},
		"newer version":          {func(r *relay) { r.Report.Routing.Policies["new"] = "x" }, ""},
		"just started":           {func(r *relay) { r.Report, r.ConnectedSeconds = nil, new(1.0) }, ""},
		"default routing key":    {func(r *relay) { r.Report.Routing.RoutingKey = "" }, ""},
		"broker through a proxy": {func(r *relay) { r.Report.Routing.Nodes = []string{"proxy:5672"} }, ""},
		"other node":             {func(r *relay) { r.Report.Routing.Cluster = "rabbit@b" }, ""},
		"idle behind a pooler":   {func(r *relay) { r.IdleSeconds, r.Report.State.MayUsePooler = new(500.0), true }, ""},
		"activity is hidden":     {func(r *relay) { r.IdleSeconds = nil }, ""},

		"never reported": {func(r *relay) { r.Report = nil }, "relay b stopped reporting or never began"},
		"frozen":         {func(r *relay) { r.IdleSeconds = new(40.0) }, "relay b stopped reporting"},
		"old report":     {func(r *relay) { r.IdleSeconds, r.ReportAgeSeconds = nil, new(8000.0) }, "relay b stopped reporting"},
		"database":       {func(r *relay) { r.Report.State.Problems.Database = "why" }, "relay b can't use the outbox: why"},
		"vhost":          {func(r *relay) { r.Report.Routing.Vhost = "test" }, `as relay a (the owner) does: it has the vhost "test", not "/"`},
		"routing key":    {func(r *relay) { r.Report.Routing.RoutingKey = "{{.ID}}" }, `--routing-key "{{.ID}}"`},
		"name":           {func(r *relay) { r.Report.Routing.Outbox = "eu" }, `the outbox's name "eu"`},
		"policy":         {func(r *relay) { r.Report.Routing.Policies["unroutable"] = "accept" }, `--unroutable "accept", not "retry"`},
		"other broker": {
			func(r *relay) { r.Report.Routing.Nodes, r.Report.Routing.Cluster = []string{"c:5672"}, "rabbit@c" }, "another RabbitMQ, it seems",
		},
	} {
		owner := healthyRelay("a")
		owner.IsOwner = true
		standby := healthyRelay("b")
		test.change(&standby)
		found := judgeReports([]relay{standby, owner})
		if test.want == "" && len(found) > 0 || test.want != "" && (len(found) != 1 || !strings.Contains(found[0].Describe(), test.want)) {
			t.Errorf("%s: %+v, want %q", name, found, test.want)
		}
		wantFailure := slices.Contains([]string{"vhost", "routing key", "name"}, name)
		if len(found) > 0 && (found[0].Level == setup.Failure) != wantFailure {
			t.Errorf("%s: the level is %s", name, found[0].Level)
		}
	}
}
