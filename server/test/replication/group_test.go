package replication

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/proxied"
)

// createQueueGroup creates the group of "SUB t workers", and returns the broker that runs it.
func (c *trouble) createQueueGroup() *proxied.Broker {
	c.t.Helper()
	c.await("+OK", func() proxied.Answer { return c.leader.Ask("GROUP CREATE t:workers share=records start=latest") })
	c.WaitReplicated()
	for _, b := range c.Brokers {
		if strings.Contains(b.Server.Stderr(), "this broker runs the consumer groups") {
			return b
		}
	}
	c.t.Fatal("no broker runs the groups")
	return nil
}

func TestSubscribersGoOnAtABrokerCutFromZooKeeper(t *testing.T) {
	c := startTrouble(t, proxied.Options{})
	if b := c.createQueueGroup(); b != c.leader {
		t.Fatalf("broker %d runs the groups, and %d leads", b.ID, c.leader.ID)
	}
	var subscribers []*harness.Line
	for _, request := range []string{"SUB t 1", "SUB t workers 1"} {
		s := c.leader.Server.Dial()
		if answer := s.Ask(request); !strings.HasPrefix(answer, "+OK") {
			t.Fatalf("%s: %s", request, answer)
		}
		subscribers = append(subscribers, s)
	}
	c.Cut(c.leader.ID, proxied.ZooKeeper)
	c.awaitFailover()
	last := fmt.Sprint("value-", len(c.answers)-1)
	for _, s := range subscribers {
		for s.Read() != last { // Read fails the test after a timeout
		}
	}
}

func TestQueueSubscriptionIsConfirmedWhenItsStartIsReplicated(t *testing.T) {
	c := startTrouble(t, proxied.Options{Session: 20 * time.Second, LagMax: time.Minute, PublishTimeout: 2 * time.Second})
	coordinator := c.createQueueGroup()
	follower, s := c.Others(coordinator)[0], coordinator.Server.Dial()
	follower.Pause()
	if answer := s.Ask("SUB t workers 1"); !strings.HasPrefix(answer, "-ERR STORAGE_UNAVAILABLE") {
		t.Fatalf("without the replicas, the answer is %q", answer)
	}
	follower.Resume()
	c.await("+OK", func() proxied.Answer { return proxied.Answer{Line: s.Ask("SUB t workers 2")} })
	var info struct{ Members int }
	if err := coordinator.Query("GROUP INFO t:workers", &info); err != nil || info.Members != 1 {
		t.Errorf("%d members, %v", info.Members, err)
	}
}
