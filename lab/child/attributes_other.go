//go:build unix && !linux

package child

import "syscall"

// Attributes put the child into its own process group, so that Ctrl-C in a terminal does not end it.
func Attributes() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }
