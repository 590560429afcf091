package stack

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/user"
	"runtime"
	"strconv"
	"sync"
	"syscall"
)

// serverUser returns the user with the given name, for a server that must not run as root. If the caller is not root, serverUser returns
// nil, and the server runs as the caller. If no package of the system has created that user, the server runs as nobody.
func serverUser(name string) (*syscall.Credential, error) {
	if os.Geteuid() != 0 {
		return nil, nil
	}
	found, err := user.Lookup(name)
	if err != nil {
		found, err = user.Lookup("nobody")
	}
	if err != nil {
		return nil, fmt.Errorf("looking up the user %s, or else nobody: %w", name, err)
	}
	uid, err := strconv.ParseUint(found.Uid, 10, 32)
	if err != nil {
		return nil, err
	}
	gid, err := strconv.ParseUint(found.Gid, 10, 32)
	if err != nil {
		return nil, err
	}
	return &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}, nil
}

// mkdir creates a folder that only owner can read.
func mkdir(dir string, owner *syscall.Credential) error {
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	return chown(dir, owner)
}

// writeFile writes a file that only owner can read.
func writeFile(file, text string, owner *syscall.Credential) error {
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		return err
	}
	return chown(file, owner)
}

// chown changes the owner of a file. If owner is nil, the caller keeps it.
func chown(path string, owner *syscall.Credential) error {
	if owner == nil {
		return nil
	}
	return os.Chown(path, int(owner.Uid), int(owner.Gid))
}

// environment returns the environment variables for a server: the caller's PATH, a locale, and the given settings.
func environment(settings ...string) []string {
	return append([]string{"PATH=" + os.Getenv("PATH"), "LC_ALL=C.UTF-8"}, settings...)
}

// portReservations has a socket for each port that FreePort has returned (see reservePort). The reservations end with this process.
var portReservations struct {
	sync.Mutex
	ports []net.Listener
}

// FreePort returns a port of 127.0.0.1 that nobody listens on, and reserves it until this process ends. A server or proxy that was stopped
// needs the same port when it starts again, and meanwhile other calls of FreePort must not return it.
//
// The port lies below the range from which systems take ports for outgoing connections (from 32768 on Linux), so that a client that
// dials a stopped server does not connect to itself.
func FreePort() (int, error) {
	var err error
	for range 100 {
		port := 20000 + rand.IntN(12000)
		var l net.Listener
		if l, err = net.Listen("tcp", net.JoinHostPort("127.0.0.1", strconv.Itoa(port))); err != nil {
			continue
		}
		if err = errors.Join(l.Close(), reservePort(port)); err == nil {
			return port, nil
		}
	}
	return 0, fmt.Errorf("looking for a free port: %w", err)
}

// reservePort reserves a port until this process ends, so that FreePort does not return it again, in this or another process. It returns an
// error if the port is reserved already. The reservation is a socket with the port in its name, in Linux's abstract namespace of sockets
// (unix(7)), which leaves no file. Other systems do not have that, so reservePort does nothing there.
func reservePort(port int) error {
	if runtime.GOOS != "linux" {
		return nil
	}
	reservation, err := net.Listen("unix", fmt.Sprintf("@outbox-relay port %d", port))
	if err != nil {
		return err
	}
	portReservations.Lock()
	defer portReservations.Unlock()
	portReservations.ports = append(portReservations.ports, reservation)
	return nil
}

// errMissing returns the error for a program that is not installed.
func errMissing(program, where string) error {
	return errors.New(program + " is neither in " + where + " nor in PATH: the targets of the Makefile provide it, see scripts/servers")
}
