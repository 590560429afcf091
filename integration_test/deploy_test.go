package integration_test

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
)

const (
	alerts    = "../deploy/chart/alerts.yml"
	dashboard = "../deploy/dashboard.json"
)

// An alert or a panel on a metric that nobody exports stays silent for ever.
func TestAlertsAndDashboardAskForMetricsThatThereAre(t *testing.T) {
	o := newOutbox(t)
	o.exec("select outbox.first_seen('billing', gen_random_uuid())")
	relay := o.relay().ready()
	o.consume()
	o.commitOneByOne(newLedger(), 1, 1, 1)
	o.eventually("the event is published", func() bool { return relay.metric("outbox_published_total") == 1 })
	var page string
	o.eventually("the metrics that need a query", func() bool {
		_, page = relay.get("/metrics")
		return strings.Contains(page, "outbox_consumer_events{")
	})
	relay.stop()

	exported := map[string]bool{}
	for _, m := range regexp.MustCompile(`(?m)^# TYPE (outbox_\w+) (\w+)$`).FindAllStringSubmatch(page, -1) {
		exported[m[1]] = true
		if m[2] == "histogram" {
			exported[m[1]+"_bucket"] = true
		}
	}
	name := regexp.MustCompile(`\boutbox_\w+`)
	for _, file := range []string{alerts, dashboard} {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		asked := name.FindAllString(string(text), -1)
		if len(asked) < 10 {
			t.Errorf("%s asks for %d metrics only", file, len(asked))
		}
		for _, metric := range asked {
			if !exported[metric] {
				t.Errorf("%s asks for %s, which is not exported", file, metric)
			}
		}
	}
}

//test:slow needs Prometheus
func TestAlertsFireWhenTheyShould(t *testing.T) {
	for _, args := range []string{"check rules " + alerts, "test rules ../deploy/alerts_test.yml"} {
		out, err := exec.CommandContext(t.Context(), "promtool", strings.Fields(args)...).CombinedOutput()
		if err != nil {
			t.Errorf("promtool %s: %v\n%s", args, err, out)
		}
	}
}
