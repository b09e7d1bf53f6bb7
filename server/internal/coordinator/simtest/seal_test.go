package simtest

import (
	"fmt"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// changeSeal changes a seal in the metadata store, and lets the brokers read it.
func changeSeal(t *testing.T, c *testcluster.Cluster, topic string, change func(*group.Seal)) {
	t.Helper()
	store := sim.Metadata(c)
	meta, err := catalog.Get(t.Context(), store, topic)
	scenario.Must(t, err)
	change(&meta.Seal)
	scenario.Must(t, catalog.Update(t.Context(), store, &meta))
	<-time.After(5 * time.Second)
}

func TestGroupIsDeletedOnlyWithItsMarks(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, scenario.Options(3))
		l := scenario.CreateJobs(t, c.Brokers[0], "dead_letter=dead")
		nc := scenario.DialNATS(t, c.Brokers[0])
		for _, job := range []string{"a", "b"} {
			expectAnswer(t, l, "SEND jobs "+job, "+OK")
			answerJob(t, nc, job, "+TERM")
			expectAnswer(t, l, "GROUP REDRIVE jobs:workers", `"records":1,`)
			answerJob(t, nc, job, "+ACK")
		}
		expectAnswer(t, l, "TOPIC TRIM jobs/0@2", "+OK")
		recreate := func() {
			expectAnswer(t, l, "GROUP DELETE jobs:workers force=true", "+OK")
			expectAnswer(t, l, "GROUP CREATE jobs:workers share=records ack=explicit dead_letter=dead", "+OK")
			expectAnswer(t, l, "GROUP REDRIVE jobs:workers", `"records":0,"deleted":0`)
		}
		changeSeal(t, c, "dead", func(s *group.Seal) {
			for i := range 5000 {
				s.Marks = append(s.Marks, group.RedrivePosition{Group: fmt.Sprintf("%024d", i), Next: 1})
			}
		})
		expectAnswer(t, l, "GROUP DELETE jobs:workers force=true", "LIMIT_EXCEEDED")
		expectAnswer(t, l, "TOPIC TRIM dead/0@1", "+OK")
		recreate()

		expectAnswer(t, l, "GROUP ALTER jobs:workers dead_letter=", "+OK") // now only the deletion seals the topic
		changeSeal(t, c, "dead", func(s *group.Seal) { *s = group.Seal{} })
		recreate()
	})
}

func TestLetterWithoutIDBelongsToTheTopicOfTheUpgrade(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, scenario.Options(3))
		s := c.Brokers[0]
		l := scenario.CreateJobs(t, s, "dead_letter=dead")
		expectAnswer(t, l, "TOPIC CREATE dead", "+OK")
		block := "NATS/1.0\r\nDead-Letter-Source: jobs/0@0\r\nDead-Letter-Group: jobs:workers\r\n\r\n"
		expectAnswer(t, l, fmt.Sprintf("HPUB dead %d %d\r\n%sold", len(block), len(block)+3, block), "+OK")
		changeSeal(t, c, "dead", func(s *group.Seal) { s.From = map[partition.ID]record.Offset{0: 1} })
		expectAnswer(t, l, "SEND jobs new", "+OK")
		answerJob(t, scenario.DialNATS(t, s), "new", "+ACK")
		expectAnswer(t, l, "TOPIC TRIM jobs/0@1", "+OK")

		expectAnswer(t, l, "USER ADD root admin=true password=x", "root")
		root := s.Line()
		expectAnswer(t, root, "AUTH root x", "+OK")
		expectAnswer(t, root, "USER ADD bob password=x", "bob")
		expectAnswer(t, root, "ACL ADD bob consume topic:jobs", "+OK")
		expectAnswer(t, root, "ACL ADD bob alter group:>", "+OK")
		bob := s.Line()
		expectAnswer(t, bob, "AUTH bob x", "+OK")
		expectAnswer(t, bob, "GROUP REDRIVE jobs:workers", `"records":0,"deleted":1`)
		expectAnswer(t, root, "GROUP REDRIVE jobs:workers dry_run=true", `"records":1,`)
		changeSeal(t, c, "jobs", func(s *group.Seal) { *s = group.Seal{} })
		expectAnswer(t, bob, "GROUP REDRIVE jobs:workers", `"records":1,`)
	})
}

func TestLetterAtTheOffsetOfALostOneIsDeliveredOnce(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, scenario.Options(1))
		s := c.Brokers[0]
		l := scenario.CreateJobs(t, s, "dead_letter=dead")
		nc := scenario.DialNATS(t, s)
		expectAnswer(t, l, "TOPIC CREATE dead sync=never", "+OK")
		expectAnswer(t, l, "SEND jobs lost", "+OK")
		answerJob(t, nc, "lost", "+TERM")
		expectAnswer(t, l, "TOPIC TRIM jobs/0@1", "+OK")
		expectAnswer(t, l, "GROUP REDRIVE jobs:workers", `"records":1,`)
		answerJob(t, nc, "lost", `-NAK {"delay":120000000000}`)
		sim.LoseAllUnsynced(c)
		testcluster.PowerLoss(s)
		s.Start()

		l = s.Line()
		expectAnswer(t, l, "SEND jobs later", "+OK")
		answerJob(t, scenario.DialNATS(t, s), "later", "+TERM")
		expectAnswer(t, l, "TOPIC TRIM jobs/0@2", "+OK")
		expectAnswer(t, l, "GROUP REDRIVE jobs:workers", `"records":1,`)
		expectAnswer(t, l, "BACKUP GROUP jobs:workers", `"offsets":[[1,0]],"floor":1`)
		s.Kill()
		s.Start()
		answerJob(t, scenario.DialNATS(t, s), "later", "+ACK")
		<-time.After(2 * time.Minute)
		l = s.Line()
		expectAnswer(t, l, "SEND jobs last", "+OK")
		answerJob(t, scenario.DialNATS(t, s), "last", "+ACK")
		expectAnswer(t, l, "GROUP REDRIVE jobs:workers", `"records":0,`)
		expectAnswer(t, l, "GROUP LAG jobs:workers", `"lag":0,`)
	})
}

// A broker that has not seen the topic's seal yet signs dead letters with a key that it can determine in advance. A
// seal that is added later must use the same key.
func TestLateSealHasAKeyThatIsKnownBefore(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, scenario.Options(3))
		l := scenario.CreateJobs(t, c.Brokers[0], "dead_letter=dead")
		expectAnswer(t, l, "TOPIC CREATE dead", "+OK")
		changeSeal(t, c, "dead", func(s *group.Seal) { *s = group.Seal{} })
		expectAnswer(t, l, "SEND jobs a", "+OK")
		answerJob(t, scenario.DialNATS(t, c.Brokers[0]), "a", "+TERM")
		changeSeal(t, c, "dead", func(s *group.Seal) { *s = group.Seal{} })
		changeSeal(t, c, "dead", func(s *group.Seal) { s.From[0] = 0 }) // the new seal begins before the letter
		expectAnswer(t, l, "GROUP REDRIVE jobs:workers", `"records":1,`)
	})
}
