package stack

import (
	"context"
	"crypto/rand"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

// loopbackOnly contains arguments for the Erlang VM. With them an Erlang node accepts connections from this machine only. No
// argument may contain a blank, because RabbitMQ's scripts split the text there.
const loopbackOnly = "-kernel inet_dist_use_interface {127,0,0,1}"

// nodeName is the name of the first RabbitMQ node.
const nodeName = "outbox@localhost"

// startRabbitMQ starts epmd and the first RabbitMQ node.
func (s *Stack) startRabbitMQ(ctx context.Context, o Options) error {
	began := time.Now()
	bin, err := rabbitmqBin()
	if err != nil {
		return err
	}
	epmd, err := exec.LookPath("epmd")
	if err != nil {
		return errMissing("Erlang's epmd", "PATH")
	}
	if epmd, err = filepath.EvalSymlinks(epmd); err != nil { // to find erl_call beside it, which is not always in PATH
		return fmt.Errorf("looking for Erlang's programs: %w", err)
	}
	user, err := serverUser("rabbitmq")
	if err != nil {
		return err
	}
	home := filepath.Join(s.Dir, "rabbitmq")
	if err := mkdir(home, user); err != nil {
		return err
	}
	password := rand.Text() // random, so that tests can check that no log contains it
	files := map[string]string{
		".erlang.cookie":    rand.Text(),
		"rabbitmq-env.conf": "",
		"advanced.config":   "[].\n",
		// A test needs this plugin. The management plugin is not enabled, because it slows down the start and the benchmarks.
		"enabled_plugins": "[rabbitmq_consistent_hash_exchange].\n",
		"rabbitmq.conf": "default_pass = " + password + "\n" +
			"disk_free_limit.absolute = 50MB\nvm_memory_high_watermark.relative = 0.6\n",
	}
	for name, text := range files {
		if err := writeFile(filepath.Join(home, name), text, user); err != nil {
			return err
		}
	}

	var epmdPort int
	s.epmd = &Server{
		name: "epmd",
		newCommand: func() *exec.Cmd {
			cmd := exec.Command(epmd, "-port", strconv.Itoa(epmdPort), "-address", "127.0.0.1")
			cmd.Dir, cmd.Env = home, environment()
			return cmd
		},
		checkReady:     func(ctx context.Context) error { return checkPort(ctx, epmdPort) },
		user:           user,
		shutdownSignal: syscall.SIGTERM,
		orphanSignal:   syscall.SIGKILL,
		logFile:        filepath.Join(s.Dir, "epmd.log"),
	}
	if err := s.epmd.firstStart(ctx, func() (err error) { epmdPort, err = FreePort(); return err }); err != nil {
		return err
	}
	s.broker = broker{bin: bin, home: home, epmdPort: epmdPort, user: user, password: password}
	if err := s.writeRabbitmqctl(bin, filepath.Dir(epmd), home, epmdPort, s.broker.environment(nodeName)); err != nil {
		return err
	}
	if s.RabbitMQ, s.AMQPURL, err = s.startNode(ctx, nodeName, "rabbitmq.conf", "rabbitmq.log"); err != nil {
		return err
	}
	fmt.Fprintf(o.Log, "RabbitMQ %s is up at %s (%.1f s)\n", s.RabbitMQ.version, s.AMQPURL, time.Since(began).Seconds())
	return nil
}

// broker contains the settings that all RabbitMQ nodes of a stack have in common.
type broker struct {
	bin, home string
	epmdPort  int
	user      *syscall.Credential
	password  string
}

// environment returns the environment variables that RabbitMQ's server and command line tools need for the given node.
func (b *broker) environment(node string) []string {
	return environment(
		"HOME="+b.home,
		"ERL_EPMD_PORT="+strconv.Itoa(b.epmdPort),
		"RABBITMQ_NODENAME="+node,
		"RABBITMQ_CONF_ENV_FILE="+filepath.Join(b.home, "rabbitmq-env.conf"),
		"RABBITMQ_CTL_ERL_ARGS="+loopbackOnly,
		"RABBITMQ_CTL_DIST_PORT_MIN=0", // any port
		"RABBITMQ_CTL_DIST_PORT_MAX=0",
	)
}

// startNode starts a node for the first time, and returns its URL. config is the name of its configuration file in the broker's home.
func (s *Stack) startNode(ctx context.Context, name, config, logFile string) (node *Server, amqpURL string, err error) {
	b, port, distPort := s.broker, 0, 0
	node = &Server{
		name: "RabbitMQ",
		newCommand: func() *exec.Cmd {
			cmd := exec.Command(filepath.Join(b.bin, "rabbitmq-server"))
			cmd.Dir = b.home
			cmd.Env = slices.Concat(b.environment(name), []string{
				"RABBITMQ_NODE_IP_ADDRESS=127.0.0.1",
				"RABBITMQ_NODE_PORT=" + strconv.Itoa(port),
				"RABBITMQ_DIST_PORT=" + strconv.Itoa(distPort),
				"RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS=" + loopbackOnly,
				"RABBITMQ_MNESIA_BASE=" + filepath.Join(b.home, "mnesia"),
				"RABBITMQ_LOG_BASE=" + filepath.Join(b.home, "log"),
				"RABBITMQ_LOGS=-", // to standard output
				"RABBITMQ_CONFIG_FILE=" + filepath.Join(b.home, config),
				"RABBITMQ_ADVANCED_CONFIG_FILE=" + filepath.Join(b.home, "advanced.config"),
				"RABBITMQ_ENABLED_PLUGINS_FILE=" + filepath.Join(b.home, "enabled_plugins"),
				"RUNNING_UNDER_SYSTEMD=true", // makes the script exec the Erlang VM, instead of waiting for it as a shell
			})
			return cmd
		},
		checkReady: func(context.Context) (err error) {
			node.version, err = checkAMQP(amqpURL)
			return err
		},
		user:           b.user,
		shutdownSignal: syscall.SIGTERM,
		orphanSignal:   syscall.SIGKILL,
		logFile:        filepath.Join(s.Dir, logFile),
	}
	err = node.firstStart(ctx, func() (err error) {
		if distPort, err = FreePort(); err != nil {
			return err
		}
		port, err = FreePort()
		amqpURL = fmt.Sprintf("amqp://guest:%s@127.0.0.1:%d/", b.password, port)
		return err
	})
	return node, amqpURL, err
}

// fastEval is the first part of the script that writeRabbitmqctl writes. It runs `rabbitmqctl --quiet eval` with erl_call instead, because
// rabbitmqctl would start an Erlang VM, which takes a second of CPU time. erl_call exits with 0 even if the evaluation failed, so the
// script looks at the answer. Each erl_call needs a node name of its own, so that several can run at the same time
// (https://www.erlang.org/doc/apps/erl_interface/erl_call_cmd.html).
const fastEval = `PATH=%s:$PATH
if [ "$1 $2" = '--quiet eval' ] && command -v erl_call >/dev/null; then
	answer=$(printf '%%s\n' "$3" | HOME=%s ERL_EPMD_PORT=%d erl_call -h eval$$ -sname %s -e)
	case $answer in
	'{ok, '*) answer=${answer#'{ok, '}; echo "${answer%%\}}"; exit ;;
	*) echo "$answer" >&2; exit 1 ;;
	esac
fi
`

// writeRabbitmqctl writes a shell script to RabbitmqctlPath that runs rabbitmqctl for this stack's broker. People and other processes can
// run it, too.
func (s *Stack) writeRabbitmqctl(bin, erlangBin, home string, epmdPort int, env []string) error {
	var script strings.Builder
	script.WriteString("#!/bin/sh\n# rabbitmqctl for the throwaway broker of this folder.\n")
	fmt.Fprintf(&script, fastEval, shellQuote(erlangBin), shellQuote(home), epmdPort, nodeName)
	script.WriteString("exec env -i")
	for _, setting := range slices.Concat(env, []string{filepath.Join(bin, "rabbitmqctl")}) {
		script.WriteString(" " + shellQuote(setting))
	}
	script.WriteString(" \"$@\"\n")
	if err := os.WriteFile(s.RabbitmqctlPath(), []byte(script.String()), 0o700); err != nil { //nolint:gosec // it has to be executable
		return fmt.Errorf("writing rabbitmqctl's script: %w", err)
	}
	return nil
}

func shellQuote(text string) string { return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'" }

// RabbitmqctlPath returns the path of a script that runs rabbitmqctl for this broker.
func (s *Stack) RabbitmqctlPath() string { return filepath.Join(s.Dir, "rabbitmqctl") }

// Rabbitmqctl runs a rabbitmqctl command on the broker, and returns its output. That takes about a second of CPU time. If the first
// argument is --quiet, the output contains only the result.
func (s *Stack) Rabbitmqctl(ctx context.Context, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, s.RabbitmqctlPath(), args...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // so that Ctrl-C in a terminal does not end it
	out, err := cmd.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("rabbitmqctl %s: %w\n%s", strings.Join(args, " "), err, out)
	}
	return string(out), nil
}

// SetMemoryAlarm raises or ends RabbitMQ's memory alarm. During the alarm, RabbitMQ reads nothing from connections that publish.
func (s *Stack) SetMemoryAlarm(ctx context.Context, on bool) error {
	limit := 0.6 // of the machine's memory
	if on {
		limit = 0.0000001
	}
	_, err := s.Rabbitmqctl(ctx, "--quiet", "eval", fmt.Sprintf("ok = vm_memory_monitor:set_vm_memory_high_watermark(%.7f).", limit))
	return err
}

// rabbitmqBin returns the folder with RabbitMQ's own scripts, which is RABBITMQ_BIN if that is set. Debian's wrappers in PATH only work for
// the users root and rabbitmq.
func rabbitmqBin() (string, error) {
	if bin := os.Getenv("RABBITMQ_BIN"); bin != "" {
		return bin, nil
	}
	const debian = "/usr/lib/rabbitmq/bin"
	if _, err := os.Stat(filepath.Join(debian, "rabbitmq-server")); err == nil {
		return debian, nil
	}
	if server, err := exec.LookPath("rabbitmq-server"); err == nil {
		return filepath.Dir(server), nil
	}
	return "", errMissing("rabbitmq-server", debian)
}

// checkAMQP finds out whether RabbitMQ accepts connections at url, and returns its version.
func checkAMQP(url string) (version string, err error) {
	conn, err := amqp.DialConfig(url, amqp.Config{Dial: amqp.DefaultDial(5 * time.Second)})
	if err != nil {
		return "", err
	}
	return fmt.Sprint(conn.Properties["version"]), conn.Close()
}

// checkPort finds out whether a server accepts TCP connections at a port of this machine.
func checkPort(ctx context.Context, port int) error {
	conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", net.JoinHostPort("127.0.0.1", strconv.Itoa(port)))
	if err != nil {
		return err
	}
	return conn.Close()
}
