package replication

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// createQueueGroup creates the group of "SUB <pattern> workers", and returns the broker that runs it.
func (c *trouble) createQueueGroup(pattern string) *testcluster.Broker {
	c.t.Helper()
	c.await("+OK", func() testcluster.Answer {
		return c.leader.Ask("GROUP CREATE " + pattern + ":workers share=records start=latest")
	})
	c.WaitReplicated()
	var info struct{ Broker int }
	testcluster.Await(c.t, "the group is described", func() error { return c.leader.Query("GROUP INFO "+pattern+":workers", &info) })
	return c.Broker(info.Broker)
}

func TestSubscribersGoOnAtABrokerCutFromZooKeeper(t *testing.T) {
	c := startTrouble(t, testcluster.Options{})
	patterns := []string{"t", "*", ">"} // each gets another home
	at := slices.IndexFunc(patterns, func(pattern string) bool { return c.createQueueGroup(pattern) == c.leader })
	if at < 0 {
		t.Fatalf("broker %d leads the topic, and runs none of the groups", c.leader.ID)
	}
	var subscribers []*harness.Line
	for _, request := range []string{"SUB t 1", "SUB " + patterns[at] + " workers 1"} {
		s := c.leader.Server.Dial()
		if answer := s.Ask(request); !strings.HasPrefix(answer, "+OK") {
			t.Fatalf("%s: %s", request, answer)
		}
		subscribers = append(subscribers, s)
	}
	c.Cut(c.leader.ID, testcluster.ZooKeeper)
	c.awaitFailover()
	last := fmt.Sprint("value-", len(c.answers)-1)
	for _, s := range subscribers {
		for s.Read() != last { // Read fails the test after a timeout
		}
	}
}

func TestQueueSubscriptionIsConfirmedWhenItsStartIsReplicated(t *testing.T) {
	c := startTrouble(t, testcluster.Options{Session: 20 * time.Second, LagMax: time.Minute, PublishTimeout: 2 * time.Second})
	coordinator := c.createQueueGroup("t")
	follower, s := c.follower, coordinator.Server.Dial() // of both the topic and the group's home
	if follower == coordinator {
		follower = c.third
	}
	follower.Pause()
	if answer := s.Ask("SUB t workers 1"); !strings.HasPrefix(answer, "-ERR STORAGE_UNAVAILABLE") {
		t.Fatalf("without the replicas, the answer is %q", answer)
	}
	follower.Resume()
	c.await("+OK", func() testcluster.Answer { return testcluster.Answer{Line: s.Ask("SUB t workers 2")} })
	var info struct{ Members int }
	if err := coordinator.Query("GROUP INFO t:workers", &info); err != nil || info.Members != 1 {
		t.Errorf("%d members, %v", info.Members, err)
	}
}
