package trunkline

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/clients/go/tltest"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// realServer starts the server that make has built, or else builds it, and connects a client.
func realServer(t *testing.T, opts ...tltest.Option) (*tltest.Server, *Client) {
	t.Helper()
	if dir := os.Getenv("TRUNKLINE_TEST_BIN"); dir != "" {
		opts = append(opts, tltest.WithProgram(filepath.Join(dir, "trunkline-server")))
	}
	s := tltest.Start(t, opts...)
	c, err := Dial(longContext(t), s.Address)
	must(t, err)
	t.Cleanup(func() { c.Close() })
	return s, c
}

func onBothServers(t *testing.T, test func(*testing.T, *Client)) {
	t.Run("fake", func(t *testing.T) {
		_, c := fake(t, nil)
		test(t, c)
	})
	t.Run("real", func(t *testing.T) {
		_, c := realServer(t)
		test(t, c)
	})
}

// groupMember is a member of the group "g", which reads the topic "t".
type groupMember struct {
	*GroupConsumer
	t *testing.T
}

func joinGroup(t *testing.T, c *Client, opts ...GroupOption) groupMember {
	t.Helper()
	g, err := c.NewGroupConsumer(longContext(t), "g", []string{"t"}, opts...)
	must(t, err)
	t.Cleanup(func() { _ = g.Close() }) // a test that needs the result calls Close itself
	return groupMember{g, t}
}

func (m groupMember) awaitPartitions(n int) {
	m.t.Helper()
	eventually(m.t, "the member has its partitions", func() bool { return len(m.Partitions()) == n })
}

// expect polls the records of a partition with the offsets [lo, hi).
func (m groupMember) expect(id PartitionID, lo, hi Offset) {
	m.t.Helper()
	for lo < hi {
		all, err := m.Poll(longContext(m.t), int(hi-lo))
		must(m.t, err)
		for _, r := range all {
			if r.Partition != id || r.Offset != lo {
				m.t.Fatalf("got t/%d@%d, want t/%d@%d", r.Partition, r.Offset, id, lo)
			}
			lo++
		}
	}
}

func (m groupMember) expectNothing(d time.Duration) {
	m.t.Helper()
	ctx, cancel := context.WithTimeout(m.t.Context(), d)
	defer cancel()
	if all, err := m.Poll(ctx, 1); !errors.Is(err, context.DeadlineExceeded) {
		m.t.Fatalf("got %v, %v", all, err)
	}
}

func (m groupMember) expectCommitted(want Offset) {
	m.t.Helper()
	lag, err := m.Lag(longContext(m.t))
	must(m.t, err)
	if got := lag.Partitions[0].Offset; got != want {
		m.t.Fatalf("committed offset %d, want %d", got, want)
	}
}

func TestLastPauseOrResumeDecides(t *testing.T) {
	type call struct {
		id       PartitionID
		isPaused bool
	}
	for _, row := range []struct {
		name  string
		calls []call
		want  [2]bool
	}{
		{"no call", nil, [2]bool{}},
		{"partition", []call{{1, true}}, [2]bool{false, true}},
		{"topic", []call{{0, false}, {partition.None, true}}, [2]bool{true, true}},
		{"topic except a partition", []call{{partition.None, true}, {0, false}}, [2]bool{false, true}},
		{"topic resumes a partition", []call{{1, true}, {partition.None, false}}, [2]bool{}},
	} {
		p := make(pauses)
		for _, c := range row.calls {
			p.set("t", c.id, c.isPaused)
		}
		if got := [2]bool{p.has("t", 0), p.has("t", 1)}; got != row.want || p.has("u", 1) {
			t.Errorf("%s: got %v, want %v", row.name, got, row.want)
		}
	}
}

func TestGroupPauseInLoopHoldsBackFetchedRecords(t *testing.T) {
	onBothServers(t, func(t *testing.T, c *Client) {
		fill(t, c, "t", 2, span{0, 200})
		g := joinGroup(t, c, OnAssigned(func(_ context.Context, g *GroupConsumer, _ []GroupPartition) {
			if err := g.Pause("t/1"); err != nil {
				t.Error(err)
			}
		}))
		for r, err := range g.Records(longContext(t)) {
			must(t, err)
			if r.Partition == 1 {
				break
			}
			if r.Offset > 4 {
				t.Fatalf("got record %d of the paused partition", r.Offset)
			}
			if r.Offset == 4 {
				must(t, g.Pause("t"))
				must(t, g.Resume("t/1"))
			}
		}
		g.expect(1, 1, 100)
		must(t, g.Commit(longContext(t)))
		g.expectCommitted(5)
		must(t, g.Resume("t"))
		g.expect(0, 5, 100)
	})
}

func TestConcurrentGroupPauseSkipsAndRepeatsNothing(t *testing.T) {
	onBothServers(t, func(t *testing.T, c *Client) {
		const records = 20_000
		fill(t, c, "t", 1, span{0, records})
		g := joinGroup(t, c, WithCommitInterval(time.Millisecond))
		var toggling sync.WaitGroup
		defer toggling.Wait()
		for at := Offset(0); at < records; at++ {
			if at%200 == 0 {
				toggling.Go(func() {
					if err := errors.Join(g.Pause("t"), g.Resume("t")); err != nil {
						t.Error(err)
					}
				})
			}
			if all, err := g.Poll(t.Context(), 1); err != nil || all[0].Offset != at {
				t.Fatalf("got %v, %v, want offset %d", all, err, at)
			}
		}
	})
}

func TestPausedMemberOutlastsItsSessionAndFollowsRebalances(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		s, c := fake(t, nil)
		fill(t, c, "t", 2, span{0, 2})
		lost := make(chan struct{}, 1)
		a := joinGroup(t, c, WithSession(time.Second), OnLost(func(context.Context, *GroupConsumer, []GroupPartition) { lost <- struct{}{} }))
		must(t, a.Pause("t"))
		a.expectNothing(time.Minute)
		b := joinGroup(t, c)
		b.awaitPartitions(1)
		b.expect(0, 0, 1) // the pause is not passed on
		must(t, b.Close())
		a.awaitPartitions(2)
		a.expectNothing(time.Minute)
		if len(lost) > 0 {
			t.Fatal("the paused member has lost its partitions")
		}
		s.Disconnect()
		<-lost
		a.awaitPartitions(2)
		a.expectNothing(time.Minute)

		time.AfterFunc(time.Second, func() { _ = a.Resume("t/1") }) // while Poll waits
		a.expect(1, 0, 1)
		time.AfterFunc(time.Second, func() {
			_ = a.Pause("t/1")
			_, _ = c.PublishSync(t.Context(), "t/1", &Message{})
		})
		a.expectNothing(time.Minute)
		must(t, a.Resume("t/1"))
		a.expect(1, 1, 2)
	})
}

func TestGroupPauseLastsThroughFailover(t *testing.T) {
	s, c := realServer(t, tltest.WithCluster())
	ctx := longContext(t)
	must(t, c.CreateTopic(ctx, "t", TopicConfig{Partitions: 1, Settings: map[string]string{"replicas": "3"}}))
	fill(t, c, "t", 1, span{1, 101})
	assigned := make(chan struct{}, 100)
	g := joinGroup(t, c, OnAssigned(func(context.Context, *GroupConsumer, []GroupPartition) { assigned <- struct{}{} }))
	g.expect(0, 0, 10)
	must(t, g.Pause("t"))
	must(t, g.Commit(ctx))
	info, err := c.GroupInfo(ctx, "g")
	must(t, err)
	for len(assigned) > 0 {
		<-assigned
	}
	s.Broker(int32(*info.Broker)).Kill()
	eventually(t, "the new coordinator has assigned the partition", func() bool { return len(assigned) > 0 })
	g.expectNothing(300 * time.Millisecond)
	must(t, g.Resume("t"))
	g.expect(0, 10, 100)
	must(t, g.Commit(ctx))
	g.expectCommitted(100)
}

func TestGroupSeekRedeliversAndCommitsOnlyForward(t *testing.T) {
	onBothServers(t, func(t *testing.T, c *Client) {
		ctx := longContext(t)
		fill(t, c, "t", 1, span{0, 100})
		g := joinGroup(t, c, WithCommitInterval(time.Millisecond))
		g.expect(0, 0, 20)
		must(t, g.Commit(ctx))
		for addr, first := range map[string]Offset{"t@earliest": 0, "t/0@7": 7, "t@1h": 0} {
			must(t, g.Seek(ctx, addr))
			g.expect(0, first, first+5)
			must(t, g.Commit(ctx))
			g.expectCommitted(20)
		}
		must(t, g.Close())

		g = joinGroup(t, c)
		g.expect(0, 20, 25)
		must(t, g.Pause("t"))
		must(t, g.Seek(ctx, "t@60"))
		g.expectNothing(20 * time.Millisecond)
		must(t, g.Resume("t"))
		g.expect(0, 60, 65)
		must(t, g.Seek(ctx, "t@latest"))
		g.expectNothing(20 * time.Millisecond)
		must(t, g.Close())
		g.expectCommitted(100)
	})
}

func TestGroupSeekInOnAssignedChoosesFirstRecord(t *testing.T) {
	onBothServers(t, func(t *testing.T, c *Client) {
		fill(t, c, "t", 1, span{0, 100})
		g := joinGroup(t, c, WithManualCommit(), OnAssigned(func(ctx context.Context, g *GroupConsumer, _ []GroupPartition) {
			if err := g.Seek(ctx, "t/0@40"); err != nil {
				t.Error(err)
			}
		}))
		g.expect(0, 40, 50)
		must(t, g.Close())
		g.expectCommitted(0)
	})
}

func TestRefusedGroupPauseOrSeekChangesNothing(t *testing.T) {
	onBothServers(t, func(t *testing.T, c *Client) {
		ctx := longContext(t)
		fill(t, c, "t", 2, span{0, 20})
		g := joinGroup(t, c)
		g.awaitPartitions(2)
		joinGroup(t, c).awaitPartitions(1) // takes t/0
		g.expect(1, 0, 3)
		idle := joinGroup(t, c)
		for name, row := range map[string]struct{ got, want error }{
			"other member's partition": {g.Seek(ctx, "t/0@1"), ErrNotOwner},
			"no assignment":            {idle.Seek(ctx, "t@earliest"), ErrNotOwner},
			"out of range":             {g.Seek(ctx, "t@11"), ErrOffsetOutOfRange},
			"no position":              {g.Seek(ctx, "t"), ErrInvalid},
			"seek in other topic":      {g.Seek(ctx, "u@0"), ErrInvalid},
			"pause of other topic":     {g.Pause("t", "u"), ErrInvalid},
			"pause with position":      {g.Pause("t@1"), ErrInvalid},
			"pause with wildcard":      {g.Pause(">"), ErrInvalid},
		} {
			if !errors.Is(row.got, row.want) {
				t.Errorf("%s: got %v, want %v", name, row.got, row.want)
			}
		}
		g.expect(1, 3, 10)
		fill(t, c, "t", 2, span{21, 22})
		must(t, g.Seek(ctx, "t@11")) // only the other member's partition lacks the offset
		must(t, g.Close())
		for _, err := range []error{g.Pause("t"), g.Resume("t"), g.Seek(ctx, "t@0")} {
			if !errors.Is(err, ErrClosed) {
				t.Errorf("after Close: %v", err)
			}
		}
	})
}

// The workers fail the test if a record is skipped, or is delivered to a member that does not own its partition.
func TestGroupSeekDuringRebalancesSkipsNothing(t *testing.T) {
	onBothServers(t, func(t *testing.T, c *Client) {
		const rounds, each = 10, 200
		w := newWorkers(t, true, []string{"t"})
		fill(t, c, "t", 2, span{0, each})
		a, stopA := w.join(c, "a")
		defer stopA()
		for round := 1; round < rounds; round++ {
			var seeking sync.WaitGroup
			seeking.Go(func() {
				for range 10 {
					if err := a.Seek(t.Context(), "t/0@earliest"); err != nil && !errors.Is(err, ErrNotOwner) {
						t.Error(err)
					}
				}
			})
			_, stopB := w.join(c, "b")
			fill(t, c, "t", 2, span{round * each, (round + 1) * each})
			stopB()
			seeking.Wait()
		}
		w.wait(rounds * each)
	})
}

func TestTransactionsFollowGroupSeekAndPause(t *testing.T) {
	_, c := realServer(t)
	ctx := longContext(t)
	fill(t, c, "t", 1, span{0, 100})
	g := joinGroup(t, c, WithManualCommit())
	transact := func(f func() error) error {
		return c.Transact(ctx, func(tx *Tx) error { return errors.Join(tx.Positions(g.GroupConsumer), f()) })
	}
	succeed := func() error { return nil }
	g.expect(0, 0, 20)
	must(t, transact(succeed))
	must(t, g.Seek(ctx, "t@5"))
	g.expect(0, 5, 8)
	must(t, transact(succeed))
	g.expectCommitted(20)

	g.expect(0, 8, 12)
	if err := transact(func() error { return errors.Join(g.Pause("t"), g.Seek(ctx, "t@0")) }); !errors.Is(err, ErrInvalid) {
		t.Fatalf("Seek in a transaction: %v", err)
	}
	g.expectNothing(20 * time.Millisecond)
	must(t, g.Resume("t"))
	g.expect(0, 8, 30)
	must(t, transact(func() error { return g.Pause("t") }))
	g.expectCommitted(30)
	must(t, g.Seek(ctx, "t@70"))
	must(t, transact(succeed))
	g.expectCommitted(70)
}
