package simtest

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// Kafka Streams deletes records as soon as its commit is acknowledged, which can be before the group has received the
// transaction marker.
func TestRecordsBelowAPendingPositionAreNotSkipped(t *testing.T) {
	runStage(t, 1, func(s *stage) {
		s.send(5)
		s.want(s.commitOffset(0), "")
		s.ask("TOPIC TRIM jobs/0@1", "+OK")
		tx := s.begin("a", "g")
		s.want(tx.offset(4), "")
		s.ask("TOPIC TRIM jobs/0@4", "+OK")
		s.ask("GROUP LAG g", `"skipped":1`)
		s.restart()
		tx.commit()
		s.ask("GROUP LAG g", `"skipped":1`)
	})
}

func TestCommitInFlightOverridesAMarker(t *testing.T) {
	runStage(t, 1, func(s *stage) {
		s.send(9)
		for next := range record.Offset(6) {
			tx := s.begin("a", "g")
			s.want(tx.offset(9), "")
			var commit sync.WaitGroup
			commit.Go(tx.commit)
			<-time.After(time.Duration(next) * 200 * time.Microsecond)
			s.want(s.commitOffset(next), "")
			commit.Wait()
			s.wantOffset(fmt.Sprint(next))
			s.restart()
			s.wantOffset(fmt.Sprint(next))
		}
	})
}

func TestGroupRestoreAbortsOpenTransactions(t *testing.T) {
	runStage(t, 1, func(s *stage) {
		s.send(2)
		s.want(s.commitOffset(1), "")
		s.want(s.begin("a", "g").offset(2), "")
		tx := s.write("undecided")
		s.broker.Stop()
		interrupted := metadata.Put{Key: "/restoring/groups", Value: []byte("{}")}
		_, err := sim.Metadata(s.cluster).Commit(s.Context(), metadata.Txn{Puts: []metadata.Put{interrupted}})
		scenario.Must(s.T, err)
		s.broker.Start()
		scenario.AwaitAnswer(s.T, s.broker, "GROUP RESTORE", `"groups"`)
		scenario.AwaitAnswer(s.T, s.broker, "GROUP LAG g", `"high_watermark":4,"lag":1,`)
		s.wantOffset("1")
		_, fault := s.client(s.broker).EndTransaction(s.Context(), tx.sender(), true, true)
		s.want(fault, errcode.UnknownTransaction)
	})
}

// startWithTwoReplicas starts three brokers. Two of them have the topic jobs, whose leader also accepts records alone.
func startWithTwoReplicas(t *testing.T) (c *testcluster.Cluster, leader, follower *testcluster.Broker) {
	c = sim.Start(t, scenario.Options(3))
	c.CreateTopic("jobs", "partitions=1 replicas=2 min.insync=1")
	placed := c.WaitInSync("jobs")[0]
	return c, c.Broker(placed.Leader), c.Broker(placed.Replicas[0] + placed.Replicas[1] - placed.Leader)
}

func TestPendingPositionFollowsAnUncleanElection(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c, leader, follower := startWithTwoReplicas(t)
		s := &stage{t, c, leader}
		s.send(2)
		s.ask("GROUP CREATE g", "+OK")
		tx := s.begin("a", "g")
		c.WaitReplicated()
		follower.Stop()
		scenario.AwaitInSync(t, leader, "jobs", 1)
		s.send(3)
		s.broker = scenario.Coordinator(t, c.Others(follower), "g")
		s.want(tx.offset(5), "")
		leader.Stop()
		follower.Start()
		s.broker = follower
		scenario.AwaitAnswer(t, follower, "CLUSTER ELECT jobs/0 unclean=true", `"log_end":2`)
		s.send(4)
		tx.commit()
		scenario.AwaitAnswer(t, follower, "COMMITTED g", `"offset":2`)
	})
}
