// Package recordcmd contains the commands that publish and read records.
package recordcmd

import (
	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
)

type commands struct {
	shell        *shell.Shell
	hasNotedLive bool // the note about live subjects was printed
}

// Commands returns pub, sub, get, request and schedule.
func Commands(sh *shell.Shell) []*cobra.Command {
	cs := &commands{shell: sh}
	return []*cobra.Command{cs.pubCommand(), cs.subCommand(), cs.getCommand(), cs.requestCommand(), cs.scheduleCommand()}
}

// warn prints doubts about a command that has not failed.
func warn(sh *shell.Shell, messages ...string) {
	for _, message := range messages {
		if sh.JSON {
			_ = shell.EncodeJSON(sh.Stderr, map[string]any{"warning": map[string]string{"message": message}}) // standard error is closed
		} else {
			sh.Note("trunkline: %s", message)
		}
	}
}
