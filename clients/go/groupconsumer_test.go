package trunkline

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/clients/go/tlfake"
)

// workers are the consumers of a group. They check that each record comes from a partition that its consumer owns, and that
// no record is left out.
type workers struct {
	t      *testing.T
	topics []string
	opts   []GroupOption
	strict bool // no partition may be lost, so that each has one owner

	mu       sync.Mutex
	owner    map[GroupPartition]string // without positions
	next     map[GroupPartition]Offset // without positions; records below were processed
	total    int
	repeated int
}

func newWorkers(t *testing.T, strict bool, topics []string, opts ...GroupOption) *workers {
	return &workers{t: t, topics: topics, opts: opts, strict: strict, owner: make(map[GroupPartition]string), next: make(map[GroupPartition]Offset)}
}

// join starts a consumer that processes records until stop is called.
func (w *workers) join(c *Client, name string) (g *GroupConsumer, stop func()) {
	w.t.Helper()
	opts := append([]GroupOption{
		WithConsumerOptions(WithFetchWait(50 * time.Millisecond)), WithCommitInterval(5 * time.Millisecond),
		OnAssigned(func(_ context.Context, _ *GroupConsumer, all []GroupPartition) { w.assign(name, all) }),
		OnRevoked(func(_ context.Context, _ *GroupConsumer, all []GroupPartition) { w.release(name, all) }),
		OnLost(func(_ context.Context, _ *GroupConsumer, all []GroupPartition) {
			if w.strict {
				w.t.Errorf("%s lost %v", name, all)
			}
			w.release(name, all)
		}),
	}, w.opts...)
	g, err := c.NewGroupConsumer(longContext(w.t), "workers", w.topics, opts...)
	if err != nil {
		w.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(longContext(w.t))
	var reading sync.WaitGroup
	reading.Go(func() {
		for r, err := range g.Records(ctx) {
			if ctx.Err() != nil {
				return
			}
			if err != nil {
				w.t.Errorf("%s: %v", name, err)
				return
			}
			w.process(name, r)
		}
	})
	return g, sync.OnceFunc(func() {
		cancel()
		reading.Wait()
		if err := g.Close(); err != nil {
			w.t.Errorf("close %s: %v", name, err)
		}
	})
}

func (w *workers) assign(name string, all []GroupPartition) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, p := range all {
		at := GroupPartition{Topic: p.Topic, Partition: p.Partition}
		if other := w.owner[at]; other != "" && w.strict {
			w.t.Errorf("%s/%d is assigned to %s, and %s owns it", p.Topic, p.Partition, name, other)
		}
		if p.Position > w.next[at] {
			w.t.Errorf("%s/%d is assigned at %d, and only the records before %d were processed", p.Topic, p.Partition, p.Position, w.next[at])
		}
		w.owner[at] = name
	}
}

func (w *workers) release(name string, all []GroupPartition) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, p := range all {
		if at := (GroupPartition{Topic: p.Topic, Partition: p.Partition}); w.owner[at] == name {
			delete(w.owner, at)
		}
	}
}

func (w *workers) process(name string, r *Record) {
	w.mu.Lock()
	defer w.mu.Unlock()
	at := GroupPartition{Topic: r.Topic, Partition: r.Partition}
	if w.strict && w.owner[at] != name {
		w.t.Errorf("%s got %s/%d@%d, which belongs to %q", name, r.Topic, r.Partition, r.Offset, w.owner[at])
	}
	switch next := w.next[at]; {
	case r.Offset > next:
		w.t.Errorf("%s got %s/%d@%d before %d", name, r.Topic, r.Partition, r.Offset, next)
	case r.Offset < next:
		w.repeated++
	default:
		w.next[at]++
		w.total++
	}
}

// owned returns how many partitions a consumer owns.
func (w *workers) owned(name string) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	n := 0
	for _, owner := range w.owner {
		if owner == name {
			n++
		}
	}
	return n
}

func (w *workers) wait(records int) {
	w.t.Helper()
	eventually(w.t, fmt.Sprintf("%d records are processed", records), func() bool {
		w.mu.Lock()
		defer w.mu.Unlock()
		return w.total >= records
	})
}

func TestGroupConsumersShareThePartitionsWithoutRepeatingRecords(t *testing.T) {
	_, c := fake(t, nil)
	fill(t, c, "t", 4, span{0, 1000})
	w := newWorkers(t, true, []string{"t"})
	_, stopA := w.join(c, "a")
	w.wait(1000)
	b, stopB := w.join(c, "b")
	eventually(t, "each has two partitions", func() bool { return w.owned("a") == 2 && w.owned("b") == 2 })
	if n := len(b.Partitions()); n != 2 {
		t.Errorf("b has %d partitions", n)
	}
	fill(t, c, "t", 4, span{1000, 3000})
	w.wait(2000)
	stopA() // in the middle
	eventually(t, "b has all partitions", func() bool { return w.owned("b") == 4 })
	w.wait(3000)
	stopB()
	lag, err := c.GroupLag(longContext(t), "workers")
	if err != nil || lag.Lag != 0 || w.repeated != 0 {
		t.Errorf("lag %+v, %v; %d records were repeated", lag, err, w.repeated)
	}
}

func TestGroupConsumersJoinAndLeaveWithoutRepeatingRecords(t *testing.T) {
	_, c := fake(t, nil)
	const partitions, rounds, each = 7, 40, 500
	seed := uint64(time.Now().UnixNano())
	t.Logf("seed %d", seed)
	random := rand.New(rand.NewPCG(seed, 0))
	w := newWorkers(t, true, []string{"t"})
	running := make(map[string]func())
	for round := range rounds {
		fill(t, c, "t", partitions, span{round * each, (round + 1) * each})
		name := string(rune('a' + random.IntN(4)))
		if stop := running[name]; stop != nil && len(running) > 1 {
			stop()
			delete(running, name)
		} else if stop == nil {
			_, running[name] = w.join(c, name)
		}
		if random.IntN(3) == 0 {
			w.wait((round + 1) * each)
		}
	}
	w.wait(rounds * each)
	for _, stop := range running {
		stop()
	}
	if lag, err := c.GroupLag(longContext(t), "workers"); err != nil || lag.Lag != 0 || w.repeated != 0 {
		t.Errorf("lag %+v, %v; %d records were repeated", lag, err, w.repeated)
	}
}

func TestGroupConsumerHandlesEventsOfManyLines(t *testing.T) {
	_, c := fake(t, nil)
	const partitions = 600
	topic := "a.topic.with.a.long.name"
	fill(t, c, topic, partitions, span{0, 3 * partitions})
	w := newWorkers(t, true, []string{"a.>"})
	_, stopA := w.join(c, "a")
	w.wait(partitions)
	_, stopB := w.join(c, "b")
	eventually(t, "each has half of the partitions", func() bool { return w.owned("a") == partitions/2 && w.owned("b") == partitions/2 })
	fill(t, c, topic, partitions, span{3 * partitions, 4 * partitions})
	w.wait(4 * partitions)
	stopB()
	stopA()
	if lag, err := c.GroupLag(longContext(t), "workers"); err != nil || lag.Lag != 0 || w.repeated != 0 {
		t.Errorf("lag %d, %v; %d records were repeated", lag.Lag, err, w.repeated)
	}
}

func TestRevokeWaitsForRecordBeingProcessed(t *testing.T) {
	_, c := fake(t, nil)
	ctx := longContext(t)
	fill(t, c, "t", 2, span{0, 20})
	revoked := make(chan []GroupPartition, 1)
	a, err := c.NewGroupConsumer(ctx, "g", []string{"t"}, OnRevoked(func(_ context.Context, _ *GroupConsumer, all []GroupPartition) { revoked <- all }))
	if err != nil {
		t.Fatal(err)
	}
	defer a.Close()
	var inHand []Record
	for len(inHand) == 0 || inHand[0].Partition != 0 { // the partition that the second member gets
		if inHand, err = a.Poll(ctx, 3); err != nil {
			t.Fatal(err)
		}
	}
	assigned := make(chan []GroupPartition, 1)
	b, err := c.NewGroupConsumer(ctx, "g", []string{"t"}, OnAssigned(func(_ context.Context, _ *GroupConsumer, all []GroupPartition) { assigned <- all }))
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	eventually(t, "a has stopped to read one partition", func() bool { return len(a.Partitions()) == 1 })
	if lag, err := b.Lag(ctx); err != nil || lag.Partitions[0].Member != a.MemberID() || len(revoked)+len(assigned) > 0 {
		t.Fatalf("the partition was revoked while the application processes a record of it: %+v, %v", lag, err)
	}
	fill(t, c, "t", 2, span{20, 22})
	more, err := a.Poll(ctx, 3)
	if err != nil || more[0].Partition != 1 {
		t.Errorf("got %v, %v", more, err)
	}
	want := []GroupPartition{{"t", 0, inHand[len(inHand)-1].Offset + 1}}
	if got := <-revoked; !slices.Equal(got, want) {
		t.Errorf("revoked %v, want %v", got, want)
	}
	if got := <-assigned; !slices.Equal(got, want) {
		t.Errorf("assigned %v, want %v", got, want)
	}
}

func TestSlowRecordDelaysARebalanceButDoesNotEndTheMembership(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		_, c := fake(t, nil)
		ctx := longContext(t)
		fill(t, c, "t", 2, span{0, 4})
		a, err := c.NewGroupConsumer(ctx, "g", []string{"t"}, WithSession(time.Second),
			OnLost(func(_ context.Context, _ *GroupConsumer, all []GroupPartition) { t.Errorf("lost %v", all) }))
		if err != nil {
			t.Fatal(err)
		}
		defer a.Close()
		var inHand []Record
		for len(inHand) == 0 || inHand[0].Partition != 0 { // the partition that the second member gets
			if inHand, err = a.Poll(ctx, 1); err != nil {
				t.Fatal(err)
			}
		}
		b, err := c.NewGroupConsumer(ctx, "g", []string{"t"})
		if err != nil {
			t.Fatal(err)
		}
		defer b.Close()
		if r, err := b.Poll(ctx, 1); err != nil || r[0].Offset != inHand[0].Offset { // a is still busy with it
			t.Errorf("got %v, %v", r, err)
		}
		if err := a.Commit(ctx, &inHand[0]); !errors.Is(err, ErrNotOwner) {
			t.Errorf("commit of a record that another member has: %v", err)
		}
		if all := a.Partitions(); len(all) != 1 || all[0].Partition != 1 {
			t.Errorf("a owns %v", all)
		}
	})
}

func TestDeletedTopicEndsOnlyItsOwnPartitions(t *testing.T) {
	_, c := fake(t, nil)
	ctx := longContext(t)
	fill(t, c, "t", 1, span{0, 10})
	fill(t, c, "u", 1, span{0, 10})
	lost := make(chan []GroupPartition, 1)
	g, err := c.NewGroupConsumer(ctx, "g", []string{"t", "u"}, WithManualCommit(),
		OnLost(func(_ context.Context, _ *GroupConsumer, all []GroupPartition) { lost <- all }))
	if err != nil {
		t.Fatal(err)
	}
	defer g.Close()
	for range 2 {
		if all, err := g.Poll(ctx, 10); err != nil || len(all) != 10 {
			t.Fatal(all, err)
		}
	}
	if err := c.DeleteTopic(ctx, "u"); err != nil {
		t.Fatal(err)
	}
	if err := g.Commit(ctx); !errors.Is(err, ErrNotOwner) {
		t.Errorf("commit of a deleted topic: %v", err)
	}
	if got := <-lost; len(got) != 1 || got[0].Topic != "u" {
		t.Errorf("lost %v", got)
	}
	if lag, err := g.Lag(ctx); err != nil || lag.Partitions[0].Offset != 10 {
		t.Errorf("%+v, %v", lag, err)
	}
	if all := g.Partitions(); len(all) != 1 || all[0].Topic != "t" {
		t.Errorf("it owns %v", all)
	}
	fill(t, c, "u", 1, span{0, 5}) // a new topic of that name
	if all, err := g.Poll(ctx, 10); err != nil || all[0].Topic != "u" || all[0].Offset != 0 {
		t.Errorf("got %v, %v", all, err)
	}
}

func TestNewGroupConsumerRefusesInvalidArguments(t *testing.T) {
	_, c := fake(t, []tlfake.Option{tlfake.WithoutAutoCreate()})
	for name, try := range map[string]func() (*GroupConsumer, error){
		"no topic":   func() (*GroupConsumer, error) { return c.NewGroupConsumer(longContext(t), "g", nil) },
		"blank":      func() (*GroupConsumer, error) { return c.NewGroupConsumer(longContext(t), "g", []string{"a b"}) },
		"group name": func() (*GroupConsumer, error) { return c.NewGroupConsumer(longContext(t), "g h", []string{"t"}) },
		"until latest": func() (*GroupConsumer, error) {
			return c.NewGroupConsumer(longContext(t), "g", []string{"t"}, WithConsumerOptions(UntilLatest()))
		},
		"session": func() (*GroupConsumer, error) {
			return c.NewGroupConsumer(longContext(t), "g", []string{"t"}, WithSession(time.Millisecond))
		},
	} {
		if g, err := try(); !errors.Is(err, ErrInvalid) {
			t.Errorf("%s: got %v, %v", name, g, err)
		}
	}
}
