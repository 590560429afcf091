//go:build unix && !linux

package child

import "syscall"

// attributes put the child into its own process group, so that Ctrl-C in a terminal does not end it.
func attributes() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }
