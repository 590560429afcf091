package stack

import (
	"context"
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
	"time"
)

// patroniConfig is the configuration of a node. A ttl of 20 s is the shortest that newer versions of Patroni accept.
const patroniConfig = `
scope: test
name: %[1]s
restapi: {listen: "%[2]s", connect_address: "%[2]s"}
etcd: {host: "%[3]s"}
watchdog: {mode: "off"}
bootstrap:
  dcs: {ttl: 20, loop_wait: 1, retry_timeout: 9, synchronous_mode: true}
  initdb: [{auth: trust}, {encoding: UTF8}, {locale: C}, no-sync]
postgresql:
  listen: "%[4]s"
  connect_address: "%[4]s"
  data_dir: "%[5]s"
  pgpass: "%[5]s.pgpass"
  bin_dir: "%[6]s"
  authentication: {superuser: {username: postgres}, replication: {username: replicator}}
  basebackup: [{checkpoint: fast}, no-sync]
  remove_data_directory_on_diverged_timelines: true
  parameters: {unix_socket_directories: "", fsync: "off", dynamic_shared_memory_type: mmap}
`

// Patroni is a throwaway cluster of two PostgreSQL servers with synchronous replication, managed by Patroni and etcd. The user postgres
// needs no password. Only one goroutine at a time may use the cluster.
type Patroni struct {
	Nodes []*PatroniNode // the first is the leader at the start

	etcd *Server
	dir  string
}

// PatroniNode is a Patroni process with its PostgreSQL.
type PatroniNode struct {
	Address string // host and port of PostgreSQL

	patroni    *Server
	apiAddress string
	dataDir    string
}

// StartPatroni starts a cluster, and returns when both servers run. It ignores POSTGRES_BIN, because Patroni has to know the version of
// PostgreSQL.
func StartPatroni(ctx context.Context) (*Patroni, error) {
	for _, program := range []string{"patroni", "etcd"} {
		if _, err := exec.LookPath(program); err != nil {
			return nil, errors.New(program + " is not in PATH: scripts/install patroni python3-etcd etcd-server")
		}
	}
	dir, err := os.MkdirTemp("", "outbox-patroni-")
	if err != nil {
		return nil, err
	}
	p := &Patroni{dir: dir}
	if err := p.start(ctx); err != nil {
		return nil, errors.Join(err, p.Close())
	}
	return p, nil
}

func (p *Patroni) start(ctx context.Context) error {
	bin, err := installedPostgresBin()
	if err != nil {
		return err
	}
	user, err := serverUser("postgres")
	if err != nil {
		return fmt.Errorf("PostgreSQL refuses to run as root: %w", err)
	}
	var etcd, peer string
	if err := errors.Join(chown(p.dir, user), chooseAddresses(&etcd, &peer)); err != nil {
		return err
	}
	p.etcd = p.newServer("etcd", user, etcd, "etcd", "--enable-v2", "--data-dir=etcd",
		"--listen-client-urls=http://"+etcd, "--advertise-client-urls=http://"+etcd, "--listen-peer-urls=http://"+peer,
		"--initial-advertise-peer-urls=http://"+peer, "--initial-cluster=default=http://"+peer)
	if err := p.etcd.Start(ctx); err != nil {
		return err
	}
	for _, name := range []string{"node1", "node2"} {
		n := &PatroniNode{dataDir: filepath.Join(p.dir, name)}
		if err := chooseAddresses(&n.Address, &n.apiAddress); err != nil {
			return err
		}
		config := n.dataDir + ".yaml"
		if err := writeFile(config, fmt.Sprintf(patroniConfig, name, n.apiAddress, etcd, n.Address, n.dataDir, bin), user); err != nil {
			return err
		}
		n.patroni = p.newServer(name, user, n.apiAddress, "patroni", config)
		p.Nodes = append(p.Nodes, n)
		if err := n.patroni.Start(ctx); err != nil {
			return err
		}
	}
	return nil
}

// newServer returns a server that is ready when /health at apiAddress answers 200.
func (p *Patroni) newServer(name string, user *syscall.Credential, apiAddress, program string, args ...string) *Server {
	return &Server{
		name: name,
		newCommand: func() *exec.Cmd {
			cmd := exec.Command(program, args...)
			cmd.Dir, cmd.Env = p.dir, environment()
			return cmd
		},
		checkReady:     func(ctx context.Context) error { return callAPI(ctx, http.MethodGet, apiAddress+"/health", "") },
		user:           user,
		shutdownSignal: syscall.SIGTERM,
		orphanSignal:   syscall.SIGTERM, // lets Patroni stop its PostgreSQL
		logFile:        filepath.Join(p.dir, name+".log"),
	}
}

// Logs returns the last lines of each node's log.
func (p *Patroni) Logs() string {
	var text strings.Builder
	for _, n := range p.Nodes {
		fmt.Fprintf(&text, "%s:\n%s\n", n.patroni.name, lastLines(n.patroni.logFile, 0))
	}
	return text.String()
}

// Close kills all servers and removes their files.
func (p *Patroni) Close() (err error) {
	for _, n := range p.Nodes {
		err = errors.Join(err, n.Kill())
	}
	if p.etcd != nil {
		err = errors.Join(err, p.etcd.Kill())
	}
	return errors.Join(err, os.RemoveAll(p.dir))
}

// IsSynchronousStandby reports whether Patroni would promote this node if the leader failed.
func (n *PatroniNode) IsSynchronousStandby(ctx context.Context) bool {
	return callAPI(ctx, http.MethodGet, n.apiAddress+"/synchronous", "") == nil
}

// SwitchOver asks this node, the leader, to become a standby of the candidate. Patroni waits only some seconds for the result, so the
// switchover may still happen after an error.
func (n *PatroniNode) SwitchOver(ctx context.Context, candidate *PatroniNode) error {
	body := fmt.Sprintf(`{"leader": %q, "candidate": %q}`, n.patroni.name, candidate.patroni.name)
	return callAPI(ctx, http.MethodPost, n.apiAddress+"/switchover", body)
}

// Freeze suspends Patroni and PostgreSQL. Their connections stay open, but nobody answers.
func (n *PatroniNode) Freeze() error {
	err := n.patroni.Freeze()
	n.signalPostgres(syscall.SIGSTOP)
	return err
}

// Kill ends Patroni and PostgreSQL with SIGKILL, and removes their data.
func (n *PatroniNode) Kill() error {
	err := errors.Join(n.patroni.Kill(), n.patroni.awaitExit(n.signalPostgres(syscall.SIGKILL)))
	removeSharedMemory(n.dataDir)
	return errors.Join(err, os.RemoveAll(n.dataDir))
}

// Start starts a node after Kill. It copies the data of the leader, and becomes its standby.
func (n *PatroniNode) Start(ctx context.Context) error { return n.patroni.Start(ctx) }

// signalPostgres sends SIGSTOP or SIGKILL to the processes of PostgreSQL, which are no children of Patroni, and returns their ids.
func (n *PatroniNode) signalPostgres(sig syscall.Signal) []int {
	text, _ := os.ReadFile(filepath.Join(n.dataDir, "postmaster.pid"))
	firstLine, _, _ := strings.Cut(string(text), "\n")
	postmaster, _ := strconv.Atoi(firstLine)
	if postmaster <= 0 { // PostgreSQL does not run, or only in single-user mode
		return nil
	}
	pids := suspendedTree(postmaster)
	for _, pid := range pids {
		_ = syscall.Kill(pid, sig) // an error means that the process has ended already
	}
	return pids
}

// chooseAddresses sets each address to a free port of 127.0.0.1.
func chooseAddresses(addresses ...*string) error {
	for _, address := range addresses {
		port, err := FreePort()
		if err != nil {
			return err
		}
		*address = "127.0.0.1:" + strconv.Itoa(port)
	}
	return nil
}

// callAPI sends an HTTP request, and returns an error unless the status is 200.
func callAPI(ctx context.Context, method, addressAndPath, body string) error {
	request, err := http.NewRequestWithContext(ctx, method, "http://"+addressAndPath, strings.NewReader(body))
	if err != nil {
		return err
	}
	client := http.Client{Timeout: time.Minute, Transport: &http.Transport{DisableKeepAlives: true}}
	response, err := client.Do(request)
	if err != nil {
		return err
	}
	defer func() { _ = response.Body.Close() }()
	answer, err := io.ReadAll(response.Body)
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s %s: %s: %s", method, addressAndPath, response.Status, answer)
	}
	return err
}
