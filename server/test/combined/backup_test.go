package combined

import (
	"context"
	"errors"
	"net"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/clients/cli/clitest"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// backUp adds a run with all topics to the scenario's backup.
func backUp(c *call) error {
	if c.backedUp != c.cluster { // a directory belongs to one cluster
		c.discardBackup()
		c.backupDir = c.t.TempDir()
		c.backedUp = c.cluster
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
		t.backup = t.snapshot()
	}
	return nil
}

func (w *world) discardBackup() {
	w.backedUp = nil
	for _, t := range w.topics {
		t.backup = nil
	}
}

// restore replaces the topic by that of the last backup.
func restore(c *call) error {
	t := c.topic
	if t.backup == nil {
		return errNothingToDo
	}
	c.replaceTopic(removerOf(t.kind), func() {
		c.restoreInterrupted("--topic", t.name)
		c.insist(t, "restore the topic", restoreTopic)
		t.restore(t.backup, c.action.name)
		c.hasOrphans = c.hasRemovedOwner
	})
	return nil
}

// restoreInterrupted sometimes begins a restore, and interrupts it within some milliseconds.
func (c *call) restoreInterrupted(args ...string) {
	if c.blunders(interrupts) {
		ctx, cancel := context.WithTimeout(c.t.Context(), time.Millisecond<<(c.number%7))
		defer cancel()
		operator := c.asAdmin(c.topic)
		err := operator.runCLIUntil(ctx, append([]string{"restore", c.backupDir}, args...))
		c.logf(c.topic, "interrupted restore", "%.100v", err)
	}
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
	if c.standby != nil && c.standby.hasWayBack { // its users have become copies, so no administrator would be left to repair it
		c.closeStandby()
		c.standby = nil
	}
	c.startCluster()
	prepare()
	c.strikeAgain()
	c.restoreInterrupted()
	c.insist(c.topic, "restore all topics", func(c *call) error { return c.runCLI("restore", c.backupDir) })
	for _, t := range c.topics {
		t.delete(c.action.name)
		t.restore(t.backup, c.action.name)
		c.hasOrphans = c.hasRemovedOwner
		t.collector.stored = nil
	}
	c.discardBackup()
	c.retired = nil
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
	ctx, cancel := context.WithTimeout(c.t.Context(), 20*time.Second)
	defer cancel()
	return c.runCLIUntil(ctx, args)
}

func (c *call) runCLIUntil(ctx context.Context, args []string) error {
	return clitest.RunBackup(ctx, c.dialClient, append(args, "--wait", requestTimeout.String())...)
}
