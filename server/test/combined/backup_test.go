package combined

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/trunkline-mq/trunkline/clients/cli/backupcmd"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// backUp adds a run with all topics to the scenario's backup.
func backUp(c *call) error {
	if c.backupDir == "" {
		c.backupDir = c.t.TempDir()
	}
	if c.hasPendingGroup() {
		c.settle() // the backup would have the earlier positions
	}
	if err := c.runCLI("backup", c.backupDir); err != nil {
		for _, t := range c.topics {
			if c.hasTiers() { // the run may be stored without the tiered topics
				t.backup = nil
			}
		}
		return err
	}
	for _, t := range c.topics {
		t.backup = t.Backup()
	}
	return nil
}

// restore replaces the topic by that of the last backup.
func restore(c *call) error {
	t := c.topic
	if t.backup == nil {
		return errNothingToDo
	}
	remove := deleteTopic
	if isStream(t.kind) {
		remove = deleteStream
	}
	c.replaceTopic(remove, func() {
		c.insist(t, "restore the topic", restoreTopic)
		t.Restore(t.backup, c.action.name)
	})
	return nil
}

// restoreTopic follows the command's advice if a crash has emptied a memory topic during an earlier attempt.
func restoreTopic(c *call) error {
	err := c.runCLI("restore", c.backupDir, "--topic", c.topic.name)
	if err != nil && c.topic.kind.name == "memory" && strings.Contains(err.Error(), "delete the topic, and restore it again") {
		return errors.Join(err, deleteTopic(c))
	}
	return err
}

// restoreElsewhere replaces the cluster by a new one with the last backup.
func restoreElsewhere(c *call) error {
	if c.topic.backup == nil {
		return errNothingToDo
	}
	c.settle()
	if c.nats != nil {
		c.stopBridges(c.topics...)
	}
	c.replaceCluster(func() {})
	return nil
}

// replaceCluster starts a new cluster, calls prepare, and restores the last backup.
func (c *call) replaceCluster(prepare func()) {
	c.finishClients()
	testcluster.Kill(c.cluster.Brokers...)
	c.subscribers.reset() // the restored streams use their sequences again
	c.allowStop(wholeMirror)
	c.allowStop(allTopics)
	c.startCluster()
	prepare()
	c.insist(c.topic, "restore all topics", func(c *call) error { return c.runCLI("restore", c.backupDir) })
	for _, t := range c.topics {
		t.Delete(c.action.name)
		t.Restore(t.backup, c.action.name)
		t.backup = nil
		t.repeatable = nil
		t.collector.stored = nil
	}
	c.backupDir = "" // a directory belongs to one cluster
	if c.nats != nil {
		c.nats.listen(c.cluster)
		c.startBridges()
	}
	c.settle()
	for _, t := range c.topics {
		c.equip(t)
	}
}

// dialClient connects with the Go client, on which the commands of the command line program are built.
func (c *call) dialClient(ctx context.Context) (*trunkline.Client, error) {
	dialer := trunkline.WithDialer(func(ctx context.Context, _, address string) (net.Conn, error) {
		return c.dial(ctx, address, 1)
	})
	return trunkline.Dial(ctx, c.tokens[c.user]+"@"+c.broker().Address, dialer)
}

// runCLI runs the command backup or restore of the command line program.
func (c *call) runCLI(args ...string) error {
	shell := backupcmd.Shell{
		JSON:      new(true),
		Args:      cobra.RangeArgs,
		Dial:      c.dialClient,
		PrintJSON: func(any) error { return nil },
		Usage:     fmt.Errorf,
		Connected: func(run func(context.Context, *trunkline.Client, []string) error) func(*cobra.Command, []string) error {
			return func(cmd *cobra.Command, args []string) error {
				client, err := c.dialClient(cmd.Context())
				if err != nil {
					return err
				}
				defer func() { _ = client.Close() }() // the command has its outcome
				return run(cmd.Context(), client, args)
			}
		},
	}
	program := &cobra.Command{SilenceErrors: true, SilenceUsage: true}
	program.AddCommand(shell.Commands()...)
	for _, cmd := range program.Commands() {
		// Cobra keeps flags with completions for ever. Their values would keep the whole cluster in memory.
		defer cmd.Flags().VisitAll(func(f *pflag.Flag) { f.Value = nil })
	}
	program.SetOut(io.Discard)
	program.SetArgs(append(args, "--wait", requestTimeout.String()))
	ctx, cancel := context.WithTimeout(c.t.Context(), 20*time.Second)
	defer cancel()
	return program.ExecuteContext(ctx)
}
