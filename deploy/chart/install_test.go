package chart_test

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// fetch returns an object of the cluster, or nil if there is none.
func fetch(t *testing.T, kind, name string) any {
	t.Helper()
	text, err := cluster.Request(t.Context(), http.MethodGet, collections[kind]+"/"+name, "")
	if err != nil {
		if !strings.Contains(err.Error(), "404 Not Found") {
			t.Fatal(err)
		}
		return nil
	}
	return parse(t, string(text))
}

// install installs or upgrades the release outbox-relay, and returns its objects from the cluster. When Helm has created the migration's
// Job, install runs its program, and reports the success as the Job controller would.
func install(t *testing.T, values string, secrets secrets) release {
	t.Helper()
	var helmErr error
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		_, helmErr = helm(t, values, "upgrade", "--install", "outbox-relay", chartDir, "--values=-")
	}()
	t.Cleanup(func() { <-ended })

	r := release{}
	stacktest.Eventually(t, "Helm creates the Job", func() bool {
		select {
		case <-ended:
			t.Fatalf("Helm has not waited for the migration: %v", helmErr)
		default:
		}
		r["Job"] = fetch(t, "Job", "outbox-relay-migration")
		return r["Job"] != nil
	})
	if _, err := output(command(t, r, r.pod(t, "Job"), secrets, "")); err != nil {
		t.Fatal(err)
	}
	if _, err := cluster.Request(t.Context(), http.MethodPatch, collections["Job"]+"/outbox-relay-migration/status", `{"status": {
		"succeeded": 1, "startTime": "2026-01-01T00:00:00Z", "completionTime": "2026-01-01T00:00:01Z",
		"conditions": [{"type": "SuccessCriteriaMet", "status": "True"}, {"type": "Complete", "status": "True"}]}}`); err != nil {
		t.Fatal(err)
	}
	if stacktest.Await(t, ended, "Helm ends"); helmErr != nil {
		t.Fatal(helmErr)
	}
	for kind := range collections {
		r[kind] = fetch(t, kind, "outbox-relay")
	}
	return r
}

//test:slow needs Kubernetes
func TestChartInstallsUpgradesAndUninstalls(t *testing.T) {
	setUp(t)
	secrets := secretsForServers(stacktest.NewDatabase(t), stacktest.SharedAMQP(t))
	secrets["eu-db-app"]["uri"] = stacktest.NewDatabase(t)
	for _, step := range []struct {
		config   string
		outboxes int
	}{
		{`schema: tenant_1`, 1},
		{`schema: tenant_2`, 1},
		{`schema: "tenant_*"`, 2},
		{`outboxes: [{name: us}, {name: billing, schema: billing}, {name: eu, database-url-file: {secret: eu-db-app, key: uri}}]`, 3},
	} {
		// Without an exchange of its own, the relay leaves nothing on the broker.
		p := startRelay(t, install(t, fmt.Sprintf(`config: {%s, exchange: "", exchange-type: ""}`, step.config), secrets), secrets)
		p.waitFor(p.pod.Spec.Containers[0].ReadinessProbe)
		stacktest.Eventually(t, "all outboxes are ready with "+step.config, func() bool { return p.readyOutboxes() == step.outboxes })
		p.stop()
	}
	mustHelm(t, "", "uninstall", "outbox-relay")
	for kind := range collections {
		if fetch(t, kind, "outbox-relay") != nil || fetch(t, kind, "outbox-relay-migration") != nil {
			t.Errorf("a %s is left", kind)
		}
	}
}

//test:slow needs Kubernetes
func TestChartAsPackagedSubchart(t *testing.T) {
	setUp(t)
	parent := t.TempDir()
	mustHelm(t, "", "lint", "--strict", chartDir)
	mustHelm(t, "", "package", chartDir, "--destination", filepath.Join(parent, "charts"))
	files, err := output(exec.Command("sh", "-c", `tar -tzf "$0"/charts/*.tgz | grep -v /templates/ | cut -d / -f 2- | LC_ALL=C sort`, parent))
	if want := ".helmignore\nChart.yaml\nREADME.md\nalerts.yml\nvalues.schema.json\nvalues.yaml"; err != nil || files != want {
		t.Errorf("the package contains %q, %v; want %q", files, err, want)
	}
	chart := `{apiVersion: v2, name: shop, version: 1.0.0, dependencies: [{name: outbox-relay, version: ">0.0.0-0", condition: outbox-relay.enabled}]}`
	if err := os.WriteFile(filepath.Join(parent, "Chart.yaml"), []byte(chart), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, enabled := range []bool{true, false} {
		out := mustHelm(t, fmt.Sprintf("{global: {a: b}, outbox-relay: {enabled: %t}}", enabled), "template", parent, "--values=-")
		if strings.Contains(out, "kind: Deployment") != enabled {
			t.Errorf("enabled is %t, but Helm renders:\n%s", enabled, out)
		}
	}
}
