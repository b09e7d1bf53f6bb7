// Package clitest runs commands of the CLI inside the process of a test, so that they can reach servers on a simulated
// network. Only Trunkline's own tests use it.
package clitest

import (
	"cmp"
	"context"
	"io"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/backupcmd"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/logcmd"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/remote"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/topiccopy"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/admin/doctor"
	"github.com/trunkline-mq/trunkline/protocol/answer"
)

// RunBackup runs a command line that begins with backup or restore. The command opens its connections with connect.
func RunBackup(ctx context.Context, connect func(context.Context) (*trunkline.Client, error), args ...string) error {
	sh := newShell(io.Discard)
	sh.JSON = true
	sh.Connect = connect
	return execute(ctx, sh, backupcmd.Commands(sh), args)
}

// RunLog runs a subcommand of trunkline log, and returns its standard output together with its standard error.
func RunLog(ctx context.Context, args ...string) (string, error) {
	var output strings.Builder
	sh := newShell(&output)
	err := execute(ctx, sh, logcmd.Commands(sh), args)
	return output.String(), err
}

// CopyTopic does the work of trunkline topic copy within one cluster.
func CopyTopic(ctx context.Context, c *trunkline.Client, source, destination string) error {
	_, err := (&topiccopy.Copy{From: c, To: c, Source: source, Destination: destination}).Run(ctx)
	return err
}

// Examine returns the findings of the checks of trunkline doctor that need only a connection.
func Examine(ctx context.Context, c *trunkline.Client) []answer.Finding {
	var report doctor.Report
	broker := remote.Broker{Client: c}
	report.Examine(ctx, broker, broker)
	return report.Findings()
}

// newShell returns a shell without input and with an empty environment.
func newShell(output io.Writer) *shell.Shell {
	return shell.New(shell.Streams{Stdin: strings.NewReader(""), Stdout: output, Stderr: output, Env: func(string) string { return "" }})
}

func execute(ctx context.Context, sh *shell.Shell, commands []*cobra.Command, args []string) error {
	root := &cobra.Command{SilenceErrors: true, SilenceUsage: true}
	root.AddCommand(commands...)
	root.SetOut(sh.Stdout)
	root.SetArgs(args)
	err := root.ExecuteContext(ctx)
	for _, cmd := range commands {
		// Cobra never releases a flag that has a completion. Its value would keep the test's whole cluster in memory.
		cmd.Flags().VisitAll(func(f *pflag.Flag) { f.Value = nil })
	}
	return cmp.Or(err, sh.Out.Flush())
}
