package scenario

import (
	"context"
	"fmt"
	"testing"

	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/backupcmd"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// RunBackupCommand runs the command backup or restore of the command line program, with a URL of the broker.
func RunBackupCommand(t *testing.T, b *testcluster.Broker, url string, args ...string) error {
	client, err := trunkline.Dial(t.Context(), url, trunkline.WithDialer(b.DialContext))
	Must(t, err)
	defer func() { _ = client.Close() }()
	shell := backupcmd.Shell{
		JSON: new(true), Args: cobra.RangeArgs, Usage: fmt.Errorf, PrintJSON: func(any) error { return nil },
		Dial: func(ctx context.Context) (*trunkline.Client, error) {
			return trunkline.Dial(ctx, url, trunkline.WithDialer(b.DialContext))
		},
		Connected: func(run func(context.Context, *trunkline.Client, []string) error) func(*cobra.Command, []string) error {
			return func(cmd *cobra.Command, args []string) error { return run(cmd.Context(), client, args) }
		},
	}
	program := &cobra.Command{SilenceErrors: true, SilenceUsage: true}
	program.AddCommand(shell.Commands()...)
	program.SetArgs(args)
	return program.ExecuteContext(t.Context())
}
