package chart_test

import (
	"fmt"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const (
	digest = "sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"
	// everything sets each value to something else than its default.
	everything = `
config: {scan-interval: 2s, batch-size: 1000, max-attempts: 2000000000, retention: 0, exchange-type: "", exchange: "", pprof: true,
  grace: 1m29.5s, schema: Outbox 2, routing-key: "shop.{{.EventType}}", log-level: "info,listener=debug"}
secrets:
  database-url-file: {secret: relay, key: url}
  amqp-url-file: {secret: rabbit, key: url}
  listen-url-file: {secret: relay, key: direct}
  api-token-file: {secret: tokens, key: operators}
  viewer-token-file: {secret: tokens, key: viewers}
databaseCA: {secret: db, key: tls.crt}
migration: {databaseURL: {secret: owner, key: url}, annotations: {example.com/a: b}}
replicas: 3
image: {repository: registry.example.com/relay, tag: v9, pullPolicy: Always, digest: "` + digest + `"}
imagePullSecrets: [{name: registry}]
resources: {limits: {cpu: "2"}}
terminationGracePeriodSeconds: 90
nodeSelector: {disk: ssd}
tolerations: [{key: dedicated, operator: Exists}]
affinity: {podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: zone, labelSelector: {}}]}}
topologySpreadConstraints: [{topologyKey: zone, maxSkew: 2, whenUnsatisfiable: DoNotSchedule, labelSelector: {matchLabels: {team: shop}}}]
nameOverride: events
fullnameOverride: relays
commonLabels: {team: shop}
serviceAccount: {name: account, annotations: {role: relay}, automount: true}
podLabels: {egress: "true", app.kubernetes.io/component: other}
podAnnotations: {inject: "false"}
priorityClassName: high
extraEnv: [{name: GOMEMLIMIT, value: 200MiB}]
extraVolumes: [{name: scratch, emptyDir: {}}]
extraVolumeMounts: [{name: scratch, mountPath: /scratch}]
podSecurityContext: {fsGroup: 1000}
securityContext: {runAsUser: 1001}
podDisruptionBudget: {enabled: true}
serviceMonitor: {enabled: true, labels: {release: monitoring}}
prometheusRule: {enabled: true, labels: {release: monitoring}}
`
	everythingOff = `
secrets: {api-token-file: {secret: ""}}
migration: {enabled: false}
serviceAccount: {create: false}
podDisruptionBudget: {enabled: false}
`
)

// If the database URL leads to a pooler, there is another URL for the listener, which the migration has to use, too.
//
//test:slow needs Kubernetes
func TestChartMigrationAvoidsThePooler(t *testing.T) {
	r := render(t, "secrets: {listen-url-file: {secret: db, key: direct}}")
	if from := r.pod(t, "Job").Spec.Volumes[0].Projected.Sources[1].Secret; from.Name != "db" || from.Items[0].Key != "direct" {
		t.Errorf("the migration's database URL comes from %+v", from)
	}
}

// Outboxes share connections only if their URLs are in the same file.
//
//test:slow needs Kubernetes
func TestChartMountsEachKeyOnce(t *testing.T) {
	r := render(t, `config: {outboxes: [{name: a, schema: a, database-url-file: {secret: db, key: url}},
  {name: b, database-url-file: {secret: db, key: url}}, {name: c, database-url-file: {secret: db, key: other}}]}
secrets: {database-url-file: {secret: ""}}`)
	config := parse(t, get[map[string]string](t, r["ConfigMap"], "data")["config.yaml"])
	file := func(i int) string { return get[string](t, config, fmt.Sprintf("outboxes.%d.database-url-file", i)) }
	if file(0) != file(1) || file(0) == file(2) {
		t.Errorf("only the first two outboxes should have the same file: %v", config)
	}
}

// valueSets returns the values for the chart that the tests render, by name. They include the examples in the documentation.
func valueSets(t *testing.T) map[string]string {
	t.Helper()
	sets := map[string]string{"defaults": "", "everything": everything, "off": everythingOff}
	examples := regexp.MustCompile("(?s)<!-- values -->\n```yaml\n(.*?)```").FindAllStringSubmatch(readFile(t, "../../docs/kubernetes.md"), -1)
	if len(examples) != 4 {
		t.Fatalf("found %d examples in docs/kubernetes.md, want 4", len(examples))
	}
	for i, example := range examples {
		sets[fmt.Sprintf("example %d", i+1)] = example[1]
	}
	return sets
}

//test:slow needs Kubernetes
func TestChartPodsAreRestrictedAndHaveNoSecretsInTheirEnvironment(t *testing.T) {
	for name, values := range valueSets(t) {
		r := render(t, values)
		for _, kind := range []string{"Deployment", "Job"} {
			if r[kind] == nil {
				continue
			}
			c := r.pod(t, kind).Spec.Containers[0]
			if !c.SecurityContext.ReadOnlyRootFilesystem {
				t.Errorf("%s, %s: the root file system can be written", name, kind)
			}
			for _, v := range c.Env {
				if v.ValueFrom != nil || strings.Contains(v.Name, "URL") || strings.Contains(v.Name, "TOKEN") {
					t.Errorf("%s, %s: a secret may be in the variable %s", name, kind, v.Name)
				}
			}
			if len(c.EnvFrom) > 0 || len(c.Command) > 0 {
				t.Errorf("%s, %s: only args and single variables are expected: %v, %v", name, kind, c.EnvFrom, c.Command)
			}
		}
	}
}

func readFile(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// wantFields checks fields of an object. It takes their paths, and their values as YAML.
func (r release) wantFields(t *testing.T, kind string, fields map[string]string) {
	t.Helper()
	for path, text := range fields {
		want := get[any](t, []any{parse(t, text)}, "0") // through get, so that numbers have the same type
		if got := get[any](t, r[kind], path); !reflect.DeepEqual(got, want) {
			t.Errorf("%s, %s: got %v, want %v", kind, path, got, want)
		}
	}
}

// The other tests rely on the API server to find such faults.
//
//test:slow needs Kubernetes
func TestChartFaultsAreFoundByKubernetes(t *testing.T) {
	setUp(t)
	for values, want := range map[string]string{
		"podSecurityContext: {runAsNonRoot: false}": "PodSecurity",
		"podSecurityContext: {runAsNobody: true}":   "unknown field",
	} {
		text := mustHelm(t, values, "template", chartDir, "--values=-", "--show-only=templates/deployment.yaml")
		_, err := cluster.Request(t.Context(), http.MethodPost, collections["Deployment"]+"?dryRun=All", text)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", values, err, want)
		}
	}
}

//test:slow needs Kubernetes
func TestChartConventionalValues(t *testing.T) {
	r := render(t, everything)
	for kind, name := range map[string]string{"Deployment": "relays", "Job": "relays-migration"} {
		r.wantFields(t, kind, map[string]string{
			"metadata.name":                                             name,
			"spec.template.metadata.labels.team":                        "shop",
			"spec.template.metadata.labels.egress":                      `"true"`,
			"spec.template.metadata.annotations.inject":                 `"false"`,
			"spec.template.spec.priorityClassName":                      "high",
			"spec.template.spec.automountServiceAccountToken":           "true",
			"spec.template.spec.securityContext.fsGroup":                "1000",
			"spec.template.spec.containers.0.image":                     "registry.example.com/relay:v9@" + digest,
			"spec.template.spec.containers.0.env.3.name":                "GOMEMLIMIT",
			"spec.template.spec.containers.0.volumeMounts.1.name":       "scratch",
			"spec.template.spec.containers.0.securityContext.runAsUser": "1001",
		})
		if labels := r.pod(t, kind).Metadata.Labels; labels["app.kubernetes.io/name"] != "events" || labels["app.kubernetes.io/instance"] != "shop" {
			t.Errorf("the pods of the %s have the labels %v", kind, labels)
		}
	}
	r.wantFields(t, "ServiceAccount", map[string]string{"metadata.name": "account", "metadata.annotations.role": "relay"})
	r.wantFields(t, "Deployment", map[string]string{
		"spec.template.spec.serviceAccountName": "account", "spec.template.spec.topologySpreadConstraints.0.maxSkew": "2",
	})
	if name := r.pod(t, "Job").Spec.ServiceAccountName; name != "" {
		t.Errorf("the migration uses the account %s, which does not exist before the installation", name)
	}
	r = render(t, "serviceAccount: {create: false, name: ours}\nfullnameOverride: "+strings.Repeat("n", 63))
	r.wantFields(t, "Job", map[string]string{"spec.template.spec.serviceAccountName": "ours"})
}

// matches reports whether labels contains all labels of selector.
func matches(selector, labels map[string]string) bool {
	for name, value := range selector {
		if labels[name] != value {
			return false
		}
	}
	return true
}

//test:slow needs Kubernetes
func TestChartSelectorsFindTheRelaysOnly(t *testing.T) {
	r := render(t, "podLabels: {app.kubernetes.io/component: other}")
	relay, migration := r.pod(t, "Deployment").Metadata.Labels, r.pod(t, "Job").Metadata.Labels
	for _, path := range []string{
		"Deployment.spec.selector.matchLabels",
		"Deployment.spec.template.spec.topologySpreadConstraints.0.labelSelector.matchLabels",
		"Service.spec.selector",
		"PodDisruptionBudget.spec.selector.matchLabels",
	} {
		if s := get[map[string]string](t, map[string]any(r), path); !matches(s, relay) || matches(s, migration) {
			t.Errorf("%s is %v: it must match %v, and not %v", path, s, relay, migration)
		}
	}
}

// The cluster has no Prometheus Operator to check these objects, so their specs are compared in full.
//
//test:slow needs Kubernetes
func TestChartObjectsForPrometheus(t *testing.T) {
	r := render(t, everything)
	r.wantFields(t, "PrometheusRule", map[string]string{"metadata.labels.release": "monitoring", "spec": readFile(t, "alerts.yml")})
	r.wantFields(t, "ServiceMonitor", map[string]string{"metadata.labels.release": "monitoring", "spec": `
endpoints: [{port: http}]
selector: {matchLabels: {app.kubernetes.io/name: events, app.kubernetes.io/instance: shop, app.kubernetes.io/component: relay}}`})
	r.wantFields(t, "Service", map[string]string{"spec.ports.0.name": "http"})
	selector := get[map[string]string](t, r["ServiceMonitor"], "spec.selector.matchLabels")
	if labels := get[map[string]string](t, r["Service"], "metadata.labels"); !matches(selector, labels) {
		t.Errorf("the ServiceMonitor selects %v, and the Service has %v", selector, labels)
	}
}

//test:slow needs Kubernetes
func TestChartReplacesThePodsForAnotherConfig(t *testing.T) {
	annotations := func(values string) map[string]string {
		return render(t, values).pod(t, "Deployment").Metadata.Annotations
	}
	if reflect.DeepEqual(annotations(""), annotations("config: {lease: 2m}")) {
		t.Error("the pods would keep their old settings")
	}
}

//test:slow needs Kubernetes
func TestChartOptionalObjects(t *testing.T) {
	for values, want := range map[string]string{
		"":            "ConfigMap Deployment Job PodDisruptionBudget Service ServiceAccount",
		everythingOff: "ConfigMap Deployment Service",
	} {
		if got := strings.Join(slices.Sorted(maps.Keys(render(t, values))), " "); got != want {
			t.Errorf("%q: got %s, want %s", values, got, want)
		}
	}
}

//test:slow needs Kubernetes
func TestChartNotes(t *testing.T) {
	setUp(t)
	for values, want := range map[string]string{
		"":            `get secret outbox-relay -o go-template='{{index .data "api-token" | base64decode}}'`,
		everythingOff: "WARNING: There is no token",
	} {
		if out := mustHelm(t, values, "install", "shop", chartDir, "--values=-", "--dry-run=server"); !strings.Contains(out, want) {
			t.Errorf("the notes lack %s:\n%s", want, out)
		}
	}
}

// The chart and the docs must name the image that `make release` builds.
//
//test:slow needs Kubernetes
func TestChartNamesTheImageOfThisCheckout(t *testing.T) {
	version, err := output(exec.Command("../../scripts/version"))
	if err != nil {
		t.Fatal(err)
	}
	version, _, _ = strings.Cut(version, "+")
	pod, image := render(t, "").pod(t, "Deployment"), "outbox-relay:"+version
	if got := pod.Spec.Containers[0].Image; got != image {
		t.Errorf("the image is %s, want %s", got, image)
	}
	if got, want := pod.Metadata.Labels["helm.sh/chart"], "outbox-relay-"+version; got != want {
		t.Errorf("the chart is %s, want %s: set version in Chart.yaml", got, want)
	}
	for _, page := range []string{"README.md", "../../README.md", "../../docs/install.md"} {
		for _, got := range regexp.MustCompile(`outbox-relay:\d+\.[\w.-]*\w`).FindAllString(readFile(t, page), -1) {
			if got != image {
				t.Errorf("%s names the image %s, want %s", page, got, image)
			}
		}
	}
}

//test:slow needs Kubernetes
func TestChartWrongValuesAreRefused(t *testing.T) {
	setUp(t)
	for values, want := range map[string]string{
		"replica: 2":                  "replica",
		"replicas: two":               "/replicas",
		"config: {scan_interval: 5s}": "scan_interval",

		"config: {database-url: postgres://u:p@h/}": "database-url",
		"config: {lease: [1m]}":                     "/config/lease",
		"secrets: {database-url-file: db}":          "/secrets/database-url-file",
		"secrets: {database-url: {secret: db}}":     "database-url",
		"secrets: {listen-url-file: {secret: db}}":  "needs a key",
		"serviceMonitor: {enable: true}":            "enable",
		"image: {pullPolicy: Sometimes}":            "/image/pullPolicy",
		"image: {digest: latest}":                   "/image/digest",
		"config: {grace: 30s}":                      "must be longer",
		"config: {grace: 1m5s}":                     "must be longer",
		"terminationGracePeriodSeconds: 10":         "must be longer",

		"config: {outboxes: [{schema: a}]}":                                "/config/outboxes/0",
		"config: {outboxes: [{name: a, database-url: postgres://u:p@h/}]}": "database-url",
		"config: {outboxes: [{name: a, database-url-file: {key: url}}]}":   "/config/outboxes/0/database-url-file",
		"migration: {databaseURLs: {typo: {secret: db, key: url}}}":        "typo",
	} {
		if _, err := helm(t, values, "template", chartDir, "--values=-"); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", values, err, want)
		}
	}
}
