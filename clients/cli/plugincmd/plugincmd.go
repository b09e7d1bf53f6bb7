// Package plugincmd contains the commands for plugins.
//
// running.go has the commands that ask a server, and brokers.go compares the brokers of a cluster. new.go creates the
// source of a plugin, and files.go has the commands that trunkline-server runs on a plugin's file.
package plugincmd

import (
	"context"
	"io"
	"slices"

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
	Begin     func()                                 // later errors are not those of the command line
	Note      func(format string, args ...any)       // prints to standard error
	Warn      func(error)                            // prints an error after which the command continues
	// Complete completes one of the names that list gets from the server.
	Complete func(cmd *cobra.Command, list func(context.Context, *trunkline.Client) ([]string, error),
		begun string) ([]cobra.Completion, cobra.ShellCompDirective)
	// AsksJSON reports whether arguments that were not parsed ask for JSON.
	AsksJSON func(args []string) bool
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
		Begin:     sh.Begin,
		Note:      sh.Note,
		Warn:      sh.Warn,
		Complete:  sh.CompleteNames,
		AsksJSON:  shell.AsksJSON,
	}
}

// Commands returns the commands.
func (s *Shell) Commands() []*cobra.Command {
	return slices.Concat(s.runningCommands(), s.fileCommands(), []*cobra.Command{s.newCommand()})
}
