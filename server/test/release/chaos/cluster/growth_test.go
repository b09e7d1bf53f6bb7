package cluster

import (
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// command repeats a request about moves until a broker accepts it.
func (n *nemesis) command(format string, args ...any) {
	request := "CLUSTER " + fmt.Sprintf(format, args...)
	testcluster.Await(n.t, request, func() error { return n.Brokers[0].Query(request, new(any)) })
}

// awaitMoved waits until no move is pending or due.
func (n *nemesis) awaitMoved() {
	testcluster.Await(n.t, "the moves have ended", func() error {
		var moves struct{ Moves, Stuck []any }
		err := n.Brokers[0].Query("CLUSTER MOVES", &moves)
		if err == nil && len(moves.Moves)+len(moves.Stuck) > 0 {
			err = fmt.Errorf("%+v", moves)
		}
		return err
	})
}

// moveThereAndBack moves replicas to a new broker and drains it. Each time, any broker fails at any step.
func (n *nemesis) moveThereAndBack() {
	n.WaitReplicated()
	added := n.Add()
	n.WaitConnected()
	for _, request := range []string{"REBALANCE", fmt.Sprint("DRAIN ", added.ID)} {
		n.command("%s", request)
		n.hold(0, 0.2)
		switch victim := n.Brokers[n.random.IntN(len(n.Brokers))]; n.random.IntN(4) {
		case 0:
			n.Isolate(victim)
		case 1:
			testcluster.PowerLoss(victim)
		default:
			victim.Kill()
		}
		n.hold(0, 1.5)
		n.Heal()
		n.StartAll()
		n.WaitConnected()
		n.awaitMoved()
	}
	n.command("REMOVE %d", added.ID)
	n.Retire(added)
}

// awaitBalance waits until the replicas of the brokers that are not dead differ by at most one, without a command.
func (n *nemesis) awaitBalance() (counts []int) {
	testcluster.Await(n.t, "the brokers are balanced", func() error {
		var plan struct{ Moves []any }
		err := n.Brokers[0].Query("CLUSTER REBALANCE dry_run=true", &plan)
		if err == nil && len(plan.Moves) > 0 {
			return fmt.Errorf("%+v", plan)
		}
		var info struct {
			Brokers []struct {
				ID       int
				State    string
				Replicas int
			}
		}
		err = errors.Join(err, n.Brokers[0].Query("CLUSTER INFO", &info))
		held := n.groupReplicas() // the planner counts them, and CLUSTER INFO does not
		for _, b := range info.Brokers {
			if b.State == "running" {
				held[b.ID] += b.Replicas
			} else if b.Replicas > 0 {
				return fmt.Errorf("a dead broker has replicas: %+v", info)
			}
		}
		if counts = slices.Sorted(maps.Values(held)); err == nil && (len(counts) != len(n.Brokers) || counts[len(counts)-1]-counts[0] > 1) {
			err = fmt.Errorf("the brokers have the replicas %v", held)
		}
		return err
	})
	return counts
}

// groupReplicas returns the number of replicas of __groups on the disk of each broker that has any.
func (n *nemesis) groupReplicas() map[int]int {
	held := make(map[int]int)
	for _, b := range n.Brokers {
		logs, _ := filepath.Glob(filepath.Join(b.Data, "logs", "__groups-*"))
		for range logs {
			held[b.ID]++
		}
	}
	return held
}

func TestClusterGrowsShrinksAndHeals(t *testing.T) {
	const replaceAfter = 15 * time.Second
	c := testcluster.Start(t, testcluster.Options{Kafka: true, Env: []string{fmt.Sprint("TRUNKLINE_CLUSTER_REPLACE_AFTER=", replaceAfter)}})
	c.CreateTopic(topic, fmt.Sprintf("partitions=%d replicas=3 min.insync=2 segment.bytes=64KiB", partitions))
	c.CreateTopic("idle", "partitions=4")
	h := newHistory()
	w := startWorkload(t, c, h)
	n := &nemesis{Cluster: c, t: t, history: h}
	away := map[string][]period{} // the times in which the publishes of a producer may fail; "" stands for all
	during := func(b *testcluster.Broker, all bool, what string, do func()) {
		t.Logf("%s %s", clock(time.Now()), what)
		n.awaitProgress()
		begin, producer := time.Now(), fmt.Sprint("raw-", b.ID)
		if do(); all {
			producer = ""
		}
		away[producer] = append(away[producer], period{begin, time.Now()})
	}
	retire := func(b *testcluster.Broker) {
		c.Retire(b)
		away[fmt.Sprint("raw-", b.ID)] = []period{{time.Now().Add(-5 * time.Second), time.Now().Add(time.Hour)}}
	}

	c.Add()
	c.Add()
	t.Log("five brokers have the replicas", n.awaitBalance())
	drained, dead := c.Broker(3), c.Broker(2)
	n.command("DRAIN 3")
	n.awaitMoved()
	n.command("REMOVE 3")
	retire(drained)
	died := time.Now()
	during(dead, true, "broker 2 dies", func() { dead.Kill(); n.awaitProgress() })
	retire(dead)
	c.Add()
	t.Log("without the dead broker, they have", n.awaitBalance())
	if after := time.Since(died); after < replaceAfter {
		t.Errorf("the replicas of the dead broker were replaced after %v", after)
	}
	n.command("REMOVE 2")
	n.awaitMoved()
	before := c.WaitInSync("idle")
	for _, b := range c.Brokers {
		testcluster.Await(t, "the broker may stop", func() error {
			var check struct{ Reason string }
			if err := b.Query(fmt.Sprint("CLUSTER RESTART-CHECK ", b.ID), &check); err != nil || check.Reason == "" {
				return err
			}
			return errors.New(check.Reason)
		})
		during(b, false, fmt.Sprintf("broker %d restarts", b.ID), func() { b.Stop(); b.Start(); c.WaitConnected() })
	}
	t.Log("in the end, they have", n.awaitBalance())

	if after := c.WaitInSync("idle"); !slices.EqualFunc(before, after, func(a, b testcluster.Partition) bool { return slices.Equal(a.Replicas, b.Replicas) }) {
		t.Errorf("the restarts have moved replicas: %+v, and then %+v", before, after)
	}

	h.forget("reader-2", "reader-3")
	w.finish(c)
	t.Log(h.summary())
	found := h.check()
	for _, s := range h.sends {
		overlaps := func(p period) bool { return s.begin.Before(p.end) && s.end.After(p.begin) }
		if s.Outcome != testcluster.Acked && !slices.ContainsFunc(slices.Concat(away[""], away[s.producer]), overlaps) {
			found.add("failed-publish", "%s", s)
		}
	}
	failOn(t, found)
}

// forget ends the wait for consumers whose broker is gone.
func (h *history) forget(consumers ...string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	maps.DeleteFunc(h.reached, func(at cursor, _ int64) bool { return slices.Contains(consumers, at.consumer) })
}
