package simtest

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
	"github.com/trunkline-mq/trunkline/server/test/harness/trouble"
)

func ask(conn *testcluster.Conn, request string) string {
	conn.Send(request)
	return conn.ReadAnswer().Line
}

// createQueueGroup creates the group of "SUB <pattern> workers", and returns the broker that runs it.
func createQueueGroup(c *trouble.Cluster, pattern string) *testcluster.Broker {
	c.T.Helper()
	c.Await("+OK", func() testcluster.Answer {
		return c.Leader.Ask("GROUP CREATE " + pattern + ":workers share=records ack=none start=latest")
	})
	c.WaitReplicated()
	var info struct{ Broker int }
	testcluster.Await(c.T, "the group is described", func() error { return c.Leader.Query("GROUP INFO "+pattern+":workers", &info) })
	return c.Broker(info.Broker)
}

func TestSubscribersContinueAtABrokerCutFromZooKeeper(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := startTrouble(t, testcluster.Options{})
		patterns := []string{"t", "*", ">"} // each gets another home
		at := slices.IndexFunc(patterns, func(pattern string) bool { return createQueueGroup(c, pattern) == c.Leader })
		if at < 0 {
			t.Fatalf("broker %d leads the topic, and runs none of the groups", c.Leader.ID)
		}
		var subscribers []*testcluster.Conn
		for _, request := range []string{"SUB t 1", "SUB " + patterns[at] + " workers 1"} {
			s := c.Dial(c.Leader)
			if answer := ask(s, request); !strings.HasPrefix(answer, "+OK") {
				t.Fatalf("%s: %s", request, answer)
			}
			subscribers = append(subscribers, s)
		}
		c.Cut(c.Leader.ID, testcluster.ZooKeeper)
		c.AwaitFailover()
		last := fmt.Sprint("value-", len(c.Answers)-1)
		for _, s := range subscribers {
			for {
				line, err := s.ReadLine()
				scenario.Must(t, err)
				if line == last {
					break
				}
			}
		}
	})
}

func TestQueueSubscriptionIsConfirmedWhenItsStartIsReplicated(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := startTrouble(t, testcluster.Options{
			Session: 20 * time.Second, LagMax: time.Minute, PublishTimeout: 2 * time.Second, Env: []string{testcluster.NoSilenceTimeout},
		})
		coordinator := createQueueGroup(c, "t")
		follower, s := c.Follower, c.Dial(coordinator) // of both the topic and the group's home
		if follower == coordinator {
			follower = c.Third
		}
		follower.Pause()
		if answer := ask(s, "SUB t workers 1"); !strings.HasPrefix(answer, "-ERR STORAGE_UNAVAILABLE") {
			t.Fatalf("without the replicas, the answer is %q", answer)
		}
		follower.Resume()
		c.Await("+OK", func() testcluster.Answer { return testcluster.Answer{Line: ask(s, "SUB t workers 2")} })
		var info struct{ Members int }
		if err := coordinator.Query("GROUP INFO t:workers", &info); err != nil || info.Members != 1 {
			t.Errorf("%d members, %v", info.Members, err)
		}
	})
}
