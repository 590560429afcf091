package stack

import (
	"context"
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
)

// Kubernetes is a throwaway kube-apiserver with its etcd. It has no controllers and no nodes, so it checks and stores objects, but runs no pods.
type Kubernetes struct {
	Kubeconfig string // the file with which Helm and kubectl connect as an administrator

	dir, url, token string
	client          http.Client
	servers         []*Server
}

// StartKubernetes starts the programs etcd and kube-apiserver of the folder bin, and returns when the API is ready.
func StartKubernetes(ctx context.Context, bin string) (*Kubernetes, error) {
	dir, err := os.MkdirTemp("", "outbox-kubernetes-")
	if err != nil {
		return nil, err
	}
	k := &Kubernetes{Kubeconfig: filepath.Join(dir, "kubeconfig"), dir: dir, token: rand.Text()}
	k.client.Transport = &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}} //nolint:gosec // our own server, on loopback
	if err := k.start(ctx, bin); err != nil {
		return nil, errors.Join(err, k.Close())
	}
	return k, nil
}

func (k *Kubernetes) start(ctx context.Context, bin string) error {
	var ports [3]string
	for i := range ports {
		port, err := FreePort()
		if err != nil {
			return err
		}
		ports[i] = strconv.Itoa(port)
	}
	k.url = "https://127.0.0.1:" + ports[0]
	etcd, peer := "http://127.0.0.1:"+ports[1], "http://127.0.0.1:"+ports[2]
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		return err
	}
	for name, text := range map[string]string{
		"key.pem":    string(pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)})),
		"tokens.csv": k.token + ",admin,admin,system:masters\n",
		"kubeconfig": fmt.Sprintf(`current-context: test
contexts: [{name: test, context: {cluster: test, user: test}}]
clusters: [{name: test, cluster: {server: %q, insecure-skip-tls-verify: true}}]
users: [{name: test, user: {token: %q}}]
`, k.url, k.token),
	} {
		if err := writeFile(filepath.Join(k.dir, name), text, nil); err != nil {
			return err
		}
	}
	if err := k.startServer(ctx, etcd+"/health", filepath.Join(bin, "etcd"), "--data-dir=etcd", "--unsafe-no-fsync",
		"--listen-client-urls="+etcd, "--advertise-client-urls="+etcd, "--listen-peer-urls="+peer); err != nil {
		return err
	}
	return k.startServer(ctx, k.url+"/readyz", filepath.Join(bin, "kube-apiserver"), "--etcd-servers="+etcd, "--cert-dir=.",
		"--bind-address=127.0.0.1", "--secure-port="+ports[0], "--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none",
		"--token-auth-file=tokens.csv", "--anonymous-auth=false", "--service-cluster-ip-range=10.0.0.0/24",
		"--service-account-issuer="+k.url, "--service-account-key-file=key.pem", "--service-account-signing-key-file=key.pem")
}

// startServer starts a program, and waits until readyURL answers.
func (k *Kubernetes) startServer(ctx context.Context, readyURL, program string, args ...string) error {
	s := &Server{
		name: filepath.Base(program),
		newCommand: func() *exec.Cmd {
			cmd := exec.Command(program, args...)
			cmd.Dir, cmd.Env = k.dir, environment()
			return cmd
		},
		checkReady: func(ctx context.Context) error {
			_, err := k.request(ctx, http.MethodGet, readyURL, "")
			return err
		},
		orphanSignal: syscall.SIGKILL,
		logFile:      filepath.Join(k.dir, filepath.Base(program)+".log"),
	}
	k.servers = append(k.servers, s)
	return s.Start(ctx)
}

// Request sends a request to the API, and returns the JSON of the answer. body is a JSON merge patch for PATCH, and otherwise YAML or JSON.
// An answer with a warning is an error, too. Any goroutine may call Request.
func (k *Kubernetes) Request(ctx context.Context, method, path, body string) ([]byte, error) {
	return k.request(ctx, method, k.url+path, body)
}

func (k *Kubernetes) request(ctx context.Context, method, url, body string) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Authorization", "Bearer "+k.token)
	request.Header.Set("Content-Type", "application/yaml")
	if method == http.MethodPatch {
		request.Header.Set("Content-Type", "application/merge-patch+json")
	}
	response, err := k.client.Do(request)
	if err != nil {
		return nil, err
	}
	defer func() { _ = response.Body.Close() }()
	answer, err := io.ReadAll(response.Body)
	if warning := response.Header.Get("Warning"); response.StatusCode/100 != 2 || warning != "" {
		return nil, fmt.Errorf("%s %s: %s %s: %s", method, url, response.Status, warning, answer)
	}
	return answer, err
}

// Close kills the servers and removes their files.
func (k *Kubernetes) Close() (err error) {
	k.client.CloseIdleConnections()
	for _, s := range k.servers {
		err = errors.Join(err, s.Kill())
	}
	return errors.Join(err, os.RemoveAll(k.dir))
}
