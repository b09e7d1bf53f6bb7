package platform

import (
	"os/exec"
	"syscall"
)

// EndWithParent makes the kernel kill the child when the thread that has started it ends, and so when this process
// does. Start it from a locked thread. The child is in a process group of its own, which a terminal's Ctrl-C does not
// reach.
func EndWithParent(cmd *exec.Cmd) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setpgid: true}
}
