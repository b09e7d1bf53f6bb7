// Package clustercmd contains the commands that show a cluster, move replicas, elect a leader, and run a cluster on
// this machine.
//
// up.go has the command cluster up and its messages, plan.go decides on ports and directories, configure.go writes
// the configuration, and children.go runs the processes.
package clustercmd

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
)

// Shell adapts a program to these commands. It exists because it is released; new packages use shell.Shell directly.
type Shell struct {
	Out  io.Writer
	JSON *bool
	Args func(least, most int) cobra.PositionalArgs
	// Connected wraps a command that needs a connection.
	Connected func(do func(context.Context, *trunkline.Client, []string) error) func(*cobra.Command, []string) error
	Dial      func(context.Context) (*trunkline.Client, error) // returns another connection
	PrintJSON func(any) error
	Usage     func(format string, args ...any) error // returns an error of the command line
	Begin     func()                                 // later errors are not those of the command line
	Note      func(format string, args ...any)       // prints to standard error
	// Complete completes one of the names that list gets from the server.
	Complete func(cmd *cobra.Command, list func(context.Context, *trunkline.Client) ([]string, error),
		begun string) ([]cobra.Completion, cobra.ShellCompDirective)
	// Confirm asks a question on a terminal unless yes is true, and returns an error if the answer is no.
	Confirm func(ctx context.Context, yes bool, question string) error
	// Terminal returns standard error if it is a terminal, or nil. It first flushes Out.
	Terminal func() io.Writer
	// FindServer returns the path of trunkline-server.
	FindServer func() (string, error)
	Env        func(string) string
}

// Adapt returns a Shell that delegates to the shell of the trunkline program.
func Adapt(sh *shell.Shell, findServer func() (string, error)) *Shell {
	return &Shell{
		Out:        sh.Out,
		JSON:       &sh.JSON,
		Args:       shell.ArgCount,
		Connected:  sh.Connected,
		PrintJSON:  sh.PrintJSON,
		Usage:      shell.Usage,
		Begin:      sh.Begin,
		Note:       sh.Note,
		FindServer: findServer,
		Env:        sh.Env,
		Complete:   sh.CompleteNames,
		Confirm:    sh.Confirm,
		Dial: func(ctx context.Context) (*trunkline.Client, error) {
			return shell.Dial(ctx, sh.Target, trunkline.WithoutRetry())
		},
		Terminal: sh.ProgressStream,
	}
}

// Commands returns the commands.
func (s *Shell) Commands() []*cobra.Command {
	return append(s.moveCommands(), []*cobra.Command{{
		Use: "info", Short: "Show the brokers, and offline or under-replicated partitions", Args: s.Args(0, 0), RunE: s.Connected(s.info),
		Long: "Show the brokers of the cluster and its offline or under-replicated partitions, as the connected broker sees them. The\n" +
			"exit code is 0 even if something is offline. For a health check, use trunkline doctor, which then exits with code 10.",
		Example:    "  trunkline cluster info\n  trunkline cluster info --json -s 127.0.0.1:8767",
		SuggestFor: []string{"describe", "show", "ls", "list", "status"}, ValidArgsFunction: cobra.NoFileCompletions,
	}, s.electCommand(), {
		Use: "confirm", Short: "Resume retention after a recovery or a takeover", Args: s.Args(0, 0), RunE: s.Connected(s.confirm),
		Long: "After trunkline-server --recover-metadata --lost-brokers, topics may have outdated settings, such as a shorter\n" +
			"retention. Retention is therefore paused, and no records are deleted by age or size. Check the settings with trunkline\n" +
			"topic info, correct them, and then run this command to resume retention. Deleted topics and users, old passwords and\n" +
			"revoked access rules may be back too, so also check trunkline user ls and trunkline acl ls.\n\n" +
			"trunkline tier takeover pauses the retention of its topic in the same way, even on a standalone server.",
		Example: "  trunkline cluster confirm", ValidArgsFunction: cobra.NoFileCompletions,
	}, s.restartCommand(), s.upCommand()}...)
}

func (s *Shell) confirm(ctx context.Context, c *trunkline.Client, _ []string) error {
	wasPaused, err := c.ConfirmSettings(ctx)
	switch {
	case err != nil:
	case *s.JSON:
		err = s.PrintJSON(map[string]bool{"was_paused": wasPaused})
	case wasPaused:
		_, err = fmt.Fprintln(s.Out, "the settings are confirmed; retention continues\n"+
			"after a recovery, also check for deleted topics and users, old passwords and revoked access rules, which may be back")
	default:
		_, err = fmt.Fprintln(s.Out, "nothing to confirm: retention is not paused")
	}
	return err
}
