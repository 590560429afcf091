package chart_test

import (
	"bytes"
	"encoding/pem"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/stack"
)

// secrets are the contents of Secrets, by their names and keys.
type secrets map[string]map[string]string

// secretsForServers returns the Secrets that the value sets name. They lead to these servers.
func secretsForServers(databaseURL, amqpURL string) secrets {
	server := httptest.NewTLSServer(nil)
	defer server.Close()
	ca := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))
	return secrets{
		"outbox-relay":        {"database-url": databaseURL, "amqp-url": amqpURL, "api-token": "token-of-operators"},
		"shop-db-app":         {"uri": databaseURL, "username": "relay", "password": "s3cr3t"},
		"shop-db-ca":          {"ca.crt": ca},
		"rabbit-default-user": {"connection_string": amqpURL, "host": "127.0.0.1"},
		"relay":               {"url": databaseURL, "direct": databaseURL},
		"rabbit":              {"url": amqpURL},
		"tokens":              {"operators": "token-of-operators", "viewers": "token-of-viewers"},
		"db":                  {"tls.crt": ca},
		"eu-relay":            {"database-url": databaseURL + "_eu", "amqp-url": amqpURL},
		"eu-db-app":           {"uri": strings.Replace(databaseURL, "relay", "eu_owner", 1) + "_eu"},
		"owner":               {"url": strings.Replace(databaseURL, "relay", "owner", 1)},
	}
}

// secretsForNoServers returns Secrets that lead to port 1, where nobody listens.
func secretsForNoServers() secrets {
	return secretsForServers("postgresql://relay:s3cr3t@127.0.0.1:1/shop", "amqp://relay:s3cr3t@127.0.0.1:1/")
}

// command returns a command that runs outbox-relay as Kubernetes would run the container of pod: with its arguments, its variables, and the
// files of its volume. The files are in a temporary folder, and the program listens on addr instead of port 9180.
func command(t *testing.T, r release, pod pod, secrets secrets, addr string) *exec.Cmd {
	t.Helper()
	container, root := pod.Spec.Containers[0], t.TempDir()
	mount := container.VolumeMounts[0]
	if mount.SubPath != "" || pod.Spec.Volumes[0].Name != mount.Name {
		t.Fatalf("want the settings in the first volume, without a subPath, because Kubernetes does not update such files: %+v", container.VolumeMounts)
	}
	translate := strings.NewReplacer(mount.MountPath+"/", root+"/", "http-addr: :9180", "http-addr: "+addr)
	write := func(name, text string) {
		if err := os.WriteFile(filepath.Join(root, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, source := range pod.Spec.Volumes[0].Projected.Sources {
		if source.ConfigMap.Name != "" {
			if source.ConfigMap.Name != get[string](t, r["ConfigMap"], "metadata.name") {
				t.Fatalf("there is no ConfigMap %s", source.ConfigMap.Name)
			}
			for name, text := range get[map[string]string](t, r["ConfigMap"], "data") {
				write(name, translate.Replace(text))
			}
		}
		for _, item := range source.DownwardAPI.Items {
			annotation := strings.TrimSuffix(strings.TrimPrefix(item.FieldRef.FieldPath, "metadata.annotations['"), "']")
			write(item.Path, translate.Replace(pod.Metadata.Annotations[annotation]))
		}
		for _, item := range source.Secret.Items {
			text, ok := secrets[source.Secret.Name][item.Key]
			if !ok {
				t.Fatalf("there is no Secret %s with the key %s", source.Secret.Name, item.Key)
			}
			write(item.Path, text)
		}
	}
	cmd := exec.CommandContext(t.Context(), program)
	for _, arg := range container.Args {
		cmd.Args = append(cmd.Args, translate.Replace(arg))
	}
	cmd.Env = []string{}
	for _, v := range container.Env {
		cmd.Env = append(cmd.Env, v.Name+"="+translate.Replace(v.Value))
	}
	return cmd
}

// relay is a running relay.
type relay struct {
	t       *testing.T
	pod     pod
	process *os.Process
	addr    string
	log     bytes.Buffer  // may be read when ended is closed
	ended   chan struct{} // closed when the process has ended
	err     error         // how it ended
}

// startRelay starts the relay of the release, and waits until it answers the liveness probe.
func startRelay(t *testing.T, r release, secrets secrets) *relay {
	t.Helper()
	port, err := stack.FreePort()
	if err != nil {
		t.Fatal(err)
	}
	p := &relay{t: t, pod: r.pod(t, "Deployment"), addr: fmt.Sprintf("127.0.0.1:%d", port), ended: make(chan struct{})}
	cmd := command(t, r, p.pod, secrets, p.addr)
	cmd.Stderr = &p.log
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	p.process = cmd.Process
	go func() {
		p.err = cmd.Wait()
		close(p.ended)
	}()
	t.Cleanup(func() { <-p.ended })
	p.waitFor(p.pod.Spec.Containers[0].LivenessProbe)
	return p
}

// status returns the HTTP status of path, or 0 if the relay does not answer.
func (p *relay) status(path string) int {
	request, err := http.NewRequestWithContext(p.t.Context(), http.MethodGet, "http://"+p.addr+path, nil)
	if err != nil {
		p.t.Fatal(err)
	}
	request.Header.Set("X-Forwarded-For", "192.0.2.1") // in a cluster, requests come from other machines
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return 0
	}
	defer func() { _ = response.Body.Close() }()
	return response.StatusCode
}

// readyOutboxes returns the number of outboxes that the metrics show as ready. It does not count the series of a pattern.
func (p *relay) readyOutboxes() int {
	p.t.Helper()
	response, err := http.Get("http://" + p.addr + "/metrics")
	if err != nil {
		p.t.Fatal(err)
	}
	defer func() { _ = response.Body.Close() }()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		p.t.Fatal(err)
	}
	return len(regexp.MustCompile(`(?m)^outbox_ready[^* ]* 1$`).FindAll(text, -1))
}

// waitFor waits until the probe succeeds. It fails the test if the relay ends before.
func (p *relay) waitFor(probe probe) {
	p.t.Helper()
	for p.status(probe.HTTPGet.Path) != http.StatusOK {
		select {
		case <-p.ended:
			p.t.Fatalf("the relay has ended: %v\n%s", p.err, p.log.String())
		case <-time.After(10 * time.Millisecond):
		}
	}
}

// stop stops the relay as Kubernetes does. The relay must end without an error.
func (p *relay) stop() {
	p.t.Helper()
	if err := p.process.Signal(syscall.SIGTERM); err != nil {
		p.t.Fatal(err)
	}
	if <-p.ended; p.err != nil {
		p.t.Errorf("after SIGTERM: %v\n%s", p.err, p.log.String())
	}
}

// The relay must accept the rendered settings, be alive although both servers are down, and not show events to everybody.
//
//test:slow needs Kubernetes
func TestChartRelayStartsBeforeItsServers(t *testing.T) {
	for name, values := range valueSets(t) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := startRelay(t, render(t, values), secretsForNoServers())
			if got := p.status(p.pod.Spec.Containers[0].ReadinessProbe.HTTPGet.Path); got != http.StatusServiceUnavailable {
				t.Errorf("readiness is %d although both servers are down", got)
			}
			want := http.StatusUnauthorized
			if name == "off" { // the relay has no token
				want = http.StatusForbidden
			}
			if got := p.status("/api/status"); got != want {
				t.Errorf("the API answers %d without a token", got)
			}
			if got := p.status("/metrics"); got != http.StatusOK {
				t.Errorf("the metrics answer %d", got)
			}
			p.stop()
		})
	}
}

//test:slow needs Kubernetes
func TestChartMigrationConnectsAsTheOwner(t *testing.T) {
	for values, user := range map[string]string{"": "relay", everything: "owner", valueSets(t)["example 3"]: "eu_owner"} {
		r := render(t, values)
		out, err := command(t, r, r.pod(t, "Job"), secretsForNoServers(), "").CombinedOutput()
		if err == nil || !strings.Contains(string(out), fmt.Sprintf("user %q", user)) || !strings.Contains(string(out), "connection refused") {
			t.Errorf("the migration should try to connect as %s: %v\n%s", user, err, out)
		}
	}
}

// The schema must know the settings of the program, so that Helm refuses a misspelled one, and accepts a new one.
//
//test:slow needs Kubernetes
func TestChartSchemaHasAllSettings(t *testing.T) {
	setUp(t)
	help, err := exec.CommandContext(t.Context(), program, "run", "--help").Output()
	if err != nil {
		t.Fatal(err)
	}
	inConfig, inSecrets := []string{"outboxes"}, []string{}
	for _, m := range regexp.MustCompile(`(?m)^  --([a-z-]+)`).FindAllStringSubmatch(string(help), -1) {
		switch name := m[1]; {
		case slices.Contains([]string{"config", "http-addr"}, name): // the chart sets them
		case strings.HasSuffix(name, "-file"):
			inSecrets = append(inSecrets, name)
		case !strings.HasSuffix(name, "-url") && !strings.HasSuffix(name, "-token"): // those would put a password into the ConfigMap
			inConfig = append(inConfig, name)
		}
	}
	schema := parse(t, readFile(t, "values.schema.json"))
	for value, want := range map[string][]string{"config": inConfig, "secrets": inSecrets} {
		slices.Sort(want)
		if got := get[[]string](t, schema, "properties."+value+".propertyNames.enum"); len(want) == 0 || !slices.Equal(got, want) {
			t.Errorf("the schema of the value %s has the settings\n%q, and the program\n%q", value, got, want)
		}
	}
}
