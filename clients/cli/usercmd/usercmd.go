// Package usercmd contains the commands that manage users and their rules.
package usercmd

import (
	"context"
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
	PrintJSON func(any) error
	Usage     func(format string, args ...any) error // returns an error of the command line
	Note      func(format string, args ...any)       // prints to standard error
	// Complete completes one of the names that list gets from the server.
	Complete func(cmd *cobra.Command, list func(context.Context, *trunkline.Client) ([]string, error),
		begun string) ([]cobra.Completion, cobra.ShellCompDirective)
	// Confirm asks a question on a terminal unless yes is true, and returns an error if the answer is no.
	Confirm func(ctx context.Context, yes bool, question string) error
	// Prompt asks for a password on the terminal. ok is false if there is none.
	Prompt func(ctx context.Context, question string) (password string, ok bool, err error)
	In     func(context.Context) io.Reader // returns standard input
	Denied error                           // ends the program with the exit code for a negative result, and without a message
}

// Adapt returns a Shell that delegates to the shell of the trunkline program.
func Adapt(sh *shell.Shell) *Shell {
	return &Shell{
		Out:       sh.Out,
		JSON:      &sh.JSON,
		Args:      shell.ArgCount,
		Connected: sh.Connected,
		PrintJSON: sh.PrintJSON,
		Usage:     shell.Usage,
		Note:      sh.Note,
		Complete:  sh.CompleteNames,
		Confirm:   sh.Confirm,
		Prompt:    sh.AskSecret,
		In:        func(ctx context.Context) io.Reader { return shell.Interruptible(ctx, sh.Stdin) },
		Denied:    shell.ErrUnhealthy,
	}
}

// completeUser completes a user's name as the first argument.
func (s *Shell) completeUser(cmd *cobra.Command, args []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
	if len(args) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return s.Complete(cmd, func(ctx context.Context, c *trunkline.Client) (names []string, _ error) {
		users, err := c.Users(ctx)
		for _, u := range users {
			names = append(names, u.Name)
		}
		return names, err
	}, begun)
}
