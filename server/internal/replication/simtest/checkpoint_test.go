package simtest

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// With the high watermark of the deleted topic, all replicas of the new topic would seem to have lost records.
func TestNewTopicSurvivesACrashAfterAnInterruptedDeletionOfItsName(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, scenario.Options(3))
		c.CreateTopic("t", "replicas=3")
		scenario.Ask(t, c.Brokers[0], "SEND t a", "+OK")
		<-time.After(10 * time.Second) // for the checkpoint
		const name = "replication-offset-checkpoint"
		outdated, err := vfs.ReadFile(c.Brokers[0].Files(), filepath.Join(c.Brokers[0].Data, name))
		scenario.Must(t, err)
		scenario.Ask(t, c.Brokers[0], "TOPIC DELETE t", "+OK")
		testcluster.Kill(c.Brokers...)
		for _, b := range c.Brokers {
			scenario.Must(t, vfs.WriteDurably(b.Files(), filepath.Join(b.Data, name), outdated))
		}
		c.StartAll()
		c.WaitReplicated()
		c.CreateTopic("t", "replicas=3")

		testcluster.Kill(c.Brokers...)
		c.StartAll()

		c.WaitInSync("t")
		scenario.Ask(t, c.Brokers[0], "SEND t b", "+OK t/0@0")
	})
}
