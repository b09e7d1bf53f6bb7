//go:build !portable

package platform

import (
	"os/exec"
	"syscall"
)

// RunChild runs a child that the kernel kills when the calling thread ends, and so when this process does. Call it from
// a locked thread. The child is in a process group of its own, which a terminal's Ctrl-C does not reach.
func RunChild(cmd *exec.Cmd) error {
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setpgid: true}
	return cmd.Run()
}
