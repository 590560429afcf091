package child

import "syscall"

// attributes put the child into its own process group, so that Ctrl-C in a terminal does not end it: the parent stops it. They also
// make the kernel kill the child when the thread that started it ends.
func attributes() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}
