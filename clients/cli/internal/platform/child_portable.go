//go:build darwin || (linux && portable)

package platform

import (
	"os/exec"

	"github.com/trunkline-mq/trunkline/internal/system/sys"
)

// RunChild runs a child that a watchdog kills when this process ends. A terminal's Ctrl-C does not reach the child.
func RunChild(cmd *exec.Cmd) error {
	group, err := sys.StartGroup(cmd)
	if err != nil {
		return err
	}
	group.AwaitExit()
	return group.Reap()
}
