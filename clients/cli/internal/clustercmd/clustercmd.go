// Package clustercmd contains the commands that show a cluster, move replicas, elect a leader, and run a cluster on
// this machine.
//
// up.go has the command cluster up and its messages, plan.go decides on ports and directories, configure.go writes
// the configuration, and children.go runs the processes.
package clustercmd

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
)

type commands struct {
	*shell.Shell
	findServer func() (string, error) // returns the path of trunkline-server
}

// Commands returns the commands.
func Commands(sh *shell.Shell, findServer func() (string, error)) []*cobra.Command {
	s := &commands{Shell: sh, findServer: findServer}
	return append(s.moveCommands(), []*cobra.Command{{
		Use: "info", Short: "Show the brokers, and offline or under-replicated partitions", Args: shell.ArgCount(0, 0), RunE: s.Connected(s.info),
		Long: "Show the brokers of the cluster and its offline or under-replicated partitions, as the connected broker sees them. The\n" +
			"exit code is 0 even if something is offline. For a health check, use trunkline doctor, which then exits with code 10.",
		Example:    "  trunkline cluster info\n  trunkline cluster info --json -s 127.0.0.1:8767",
		SuggestFor: []string{"describe", "show", "ls", "list", "status"}, ValidArgsFunction: cobra.NoFileCompletions,
	}, s.electCommand(), {
		Use: "confirm", Short: "Resume retention after a recovery or a takeover", Args: shell.ArgCount(0, 0), RunE: s.Connected(s.confirm),
		Long: "After trunkline-server --recover-metadata --lost-brokers, topics may have outdated settings, such as a shorter\n" +
			"retention. Retention is therefore paused, and no records are deleted by age or size. Check the settings with trunkline\n" +
			"topic info, correct them, and then run this command to resume retention. Deleted topics and users, old passwords and\n" +
			"revoked access rules may be back too, so also check trunkline user ls and trunkline acl ls.\n\n" +
			"trunkline tier takeover pauses the retention of its topic in the same way, even on a standalone server.",
		Example: "  trunkline cluster confirm", ValidArgsFunction: cobra.NoFileCompletions,
	}, s.restartCommand(), s.upCommand()}...)
}

func (s *commands) confirm(ctx context.Context, c *trunkline.Client, _ []string) error {
	wasPaused, err := c.ConfirmSettings(ctx)
	switch {
	case err != nil:
	case s.JSON:
		err = s.PrintJSON(map[string]bool{"was_paused": wasPaused})
	case wasPaused:
		_, err = fmt.Fprintln(s.Out, "the settings are confirmed; retention continues\n"+
			"after a recovery, also check for deleted topics and users, old passwords and revoked access rules, which may be back")
	default:
		_, err = fmt.Fprintln(s.Out, "nothing to confirm: retention is not paused")
	}
	return err
}
