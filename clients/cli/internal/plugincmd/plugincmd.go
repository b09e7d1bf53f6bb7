// Package plugincmd contains the commands for plugins.
//
// running.go has the commands that ask a server, and brokers.go compares the brokers of a cluster. new.go creates the
// source of a plugin, and files.go has the commands that trunkline-server runs on a plugin's file.
package plugincmd

import (
	"slices"

	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
)

type commands struct{ *shell.Shell }

// Commands returns the commands.
func Commands(sh *shell.Shell) []*cobra.Command {
	s := &commands{sh}
	return slices.Concat(s.runningCommands(), s.fileCommands(), []*cobra.Command{s.newCommand()})
}
