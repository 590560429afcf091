// Package chart_test checks the Helm chart with helm and a kube-apiserver from conda-forge. The cluster has no nodes, so the tests run the
// program of a pod as a local process.
package chart_test

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/outbox-relay/outbox-relay/internal/stack"
)

// These are set by setUp.
var (
	workDir  string // a temporary folder
	chartDir string // a copy of the chart
	toolsDir string // the folder with helm
	program  string // the path of outbox-relay
	cluster  *stack.Kubernetes
)

func TestMain(m *testing.M) {
	code := m.Run()
	err := os.RemoveAll(workDir)
	if cluster != nil {
		err = errors.Join(err, cluster.Close())
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		code = 1
	}
	os.Exit(code)
}

// setUp builds the program and starts the cluster, unless another test has done so.
func setUp(t *testing.T) {
	t.Helper()
	if err := setUpOnce(); err != nil {
		t.Fatal(err)
	}
}

var setUpOnce = sync.OnceValue(func() (err error) {
	if toolsDir, err = output(exec.Command("../../scripts/conda", "kubernetes-helm", "kubernetes-server", "etcd")); err != nil {
		return err
	}
	if workDir, err = os.MkdirTemp("", "chart-test-"); err != nil {
		return err
	}
	chartDir, program = filepath.Join(workDir, "chart"), filepath.Join(workDir, "outbox-relay")
	// A copy, because `go test` notices a changed file only if this process has read it.
	if err = os.CopyFS(chartDir, os.DirFS(".")); err != nil {
		return err
	}
	if _, err = output(exec.Command("go", "build", "-ldflags=-w", "-o", program, "../..")); err != nil {
		return err
	}
	if cluster, err = stack.StartKubernetes(context.Background(), toolsDir); err != nil {
		return err
	}
	_, err = cluster.Request(context.Background(), http.MethodPost, "/api/v1/namespaces",
		"metadata: {name: prod, labels: {pod-security.kubernetes.io/warn: restricted}}")
	return err
})

// output runs cmd, and returns its standard output. An error includes its standard error.
func output(cmd *exec.Cmd) (string, error) {
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s%s", cmd, err, out, &stderr)
	}
	return strings.TrimSpace(string(out)), nil
}

// helm runs Helm in the namespace prod, without the user's settings.
func helm(t *testing.T, stdin string, args ...string) (string, error) {
	cmd := exec.CommandContext(t.Context(), filepath.Join(toolsDir, "helm"), args...)
	cmd.Env = []string{"HOME=" + workDir, "KUBECONFIG=" + cluster.Kubeconfig, "HELM_NAMESPACE=prod"}
	cmd.Stdin = strings.NewReader(stdin)
	return output(cmd)
}

func mustHelm(t *testing.T, stdin string, args ...string) string {
	t.Helper()
	out, err := helm(t, stdin, args...)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// collections are the API's paths for the kinds that Kubernetes has without an operator.
var collections = map[string]string{
	"ConfigMap":           "/api/v1/namespaces/prod/configmaps",
	"Service":             "/api/v1/namespaces/prod/services",
	"ServiceAccount":      "/api/v1/namespaces/prod/serviceaccounts",
	"Deployment":          "/apis/apps/v1/namespaces/prod/deployments",
	"Job":                 "/apis/batch/v1/namespaces/prod/jobs",
	"PodDisruptionBudget": "/apis/policy/v1/namespaces/prod/poddisruptionbudgets",
}

// release contains the objects of the chart by their kinds.
type release map[string]any

// render renders the chart with these values, a YAML document. The API server must accept the objects without a warning, which it gives for
// unknown or duplicate fields, and for pods that violate the restricted Pod Security Standard.
func render(t *testing.T, values string) release {
	t.Helper()
	setUp(t)
	r := release{}
	for text := range strings.SplitSeq(mustHelm(t, values, "template", "shop", chartDir, "--values=-"), "\n---\n") {
		object := parse(t, text)
		kind := get[string](t, object, "kind")
		r[kind] = object
		if get[string](t, object, "apiVersion") == "monitoring.coreos.com/v1" {
			continue // see TestChartObjectsForPrometheus
		}
		if _, err := cluster.Request(t.Context(), http.MethodPost, cmp.Or(collections[kind], "/"+kind)+"?dryRun=All", text); err != nil {
			t.Fatal(err)
		}
	}
	return r
}

// parse parses YAML or JSON.
func parse(t *testing.T, text string) (value any) {
	t.Helper()
	if err := yaml.Unmarshal([]byte(text), &value); err != nil {
		t.Fatalf("%v\n%s", err, text)
	}
	return value
}

// get returns the field of object at a path such as spec.ports.0.name, as a T. It fails the test if there is none.
func get[T any](t *testing.T, object any, path string) (value T) {
	t.Helper()
	for name := range strings.SplitSeq(path, ".") {
		fields, _ := object.(map[string]any)
		if list, ok := object.([]any); ok {
			fields = map[string]any{}
			for i, item := range list {
				fields[fmt.Sprint(i)] = item
			}
		}
		if object = fields[name]; object == nil {
			t.Fatalf("%s: there is no %s in %v", path, name, fields)
		}
	}
	text, err := json.Marshal(object)
	if err = errors.Join(err, json.Unmarshal(text, &value)); err != nil {
		t.Fatalf("%s: %v", path, err)
	}
	return value
}

// pod has the fields of a pod's template that the tests read.
type pod struct {
	Metadata struct{ Labels, Annotations map[string]string }
	Spec     struct {
		ServiceAccountName string
		Containers         []struct {
			Image         string
			Command, Args []string
			EnvFrom       []any
			Env           []struct {
				Name, Value string
				ValueFrom   any
			}
			VolumeMounts                  []struct{ Name, MountPath, SubPath string }
			SecurityContext               struct{ ReadOnlyRootFilesystem bool }
			LivenessProbe, ReadinessProbe probe
		}
		Volumes []struct {
			Name      string
			Projected struct {
				Sources []struct{ ConfigMap, Secret, DownwardAPI projection }
			}
		}
	}
}

type probe struct{ HTTPGet struct{ Path string } }

type projection struct {
	Name  string
	Items []struct {
		Key, Path string
		FieldRef  struct{ FieldPath string }
	}
}

// pod returns the pod of the Deployment or the Job.
func (r release) pod(t *testing.T, kind string) pod {
	t.Helper()
	return get[pod](t, r[kind], "spec.template")
}
