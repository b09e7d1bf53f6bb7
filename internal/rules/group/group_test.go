package group

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

const session = 10 * time.Second

var epoch = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

// step applies an event that must succeed.
func step(t *testing.T, g *Group, now time.Time, e Event) []Effect {
	t.Helper()
	effects, err := g.Step(now, e)
	if err != nil {
		t.Fatalf("%T: %v", e, err)
	}
	return effects
}

// find returns the first effect of a kind.
func find[E Effect](t *testing.T, effects []Effect) E {
	t.Helper()
	for _, e := range effects {
		if found, ok := e.(E); ok {
			return found
		}
	}
	t.Fatalf("there is none in %+v", effects)
	panic("unreachable")
}

func topic(name string, partitions int) Topic {
	return Topic{Name: name, ID: name + "-1", Start: make([]record.Offset, partitions)}
}

// owners returns the partitions of each member.
func owners(g *Group) map[string]int {
	all := map[string]int{}
	for _, o := range g.partitions {
		all[o.owner]++
	}
	return all
}

func TestMemberGetsAllPartitions(t *testing.T) {
	g := New()
	step(t, g, epoch, Join{Member: "a", Patterns: []string{"t"}, Session: session})
	step(t, g, epoch, Topics{[]Topic{topic("t", 3)}})
	effects := step(t, g, epoch, Tick{})
	want := Assign{"a", 1, []Position{{Partition{"t", 0}, 0}, {Partition{"t", 1}, 0}, {Partition{"t", 2}, 0}}}
	if got := find[Assign](t, effects); !slices.Equal(got.Positions, want.Positions) || got.Member != "a" || got.Generation != 1 {
		t.Errorf("got %+v", effects)
	}
	if !g.Settled() {
		t.Error("it is not settled")
	}
}

func TestSecondMemberWaitsForRelease(t *testing.T) {
	g := New()
	step(t, g, epoch, Join{Member: "a", Patterns: []string{"t"}, Session: session})
	step(t, g, epoch, Topics{[]Topic{topic("t", 4)}})
	step(t, g, epoch, Tick{})
	step(t, g, epoch, Join{Member: "b", Patterns: []string{"t"}, Session: session})
	effects := step(t, g, epoch, Tick{})
	revoke, ok := effects[0].(Revoke)
	if !ok || len(effects) != 1 || revoke.Member != "a" || len(revoke.Partitions) != 2 {
		t.Fatalf("got %+v", effects)
	}
	if _, err := g.Step(epoch, Commit{"a", revoke.Generation, []Position{{revoke.Partitions[0], 7}}}); err != nil {
		t.Errorf("the owner cannot commit before the release: %v", err)
	}
	assign := find[Assign](t, step(t, g, epoch, Accept{"a", revoke.Generation}))
	if assign.Member != "b" || len(assign.Positions) != 2 || assign.Positions[0].Next != 7 {
		t.Errorf("got %+v", assign)
	}
	if _, err := g.Step(epoch, Commit{"a", revoke.Generation, []Position{{revoke.Partitions[0], 8}}}); !errors.Is(err, ErrStale) {
		t.Errorf("the former owner commits: %v", err)
	}
}

func TestMemberThatDoesNotReleaseIsFenced(t *testing.T) {
	g := New()
	step(t, g, epoch, Join{Member: "a", Patterns: []string{"t"}, Session: session})
	step(t, g, epoch, Topics{[]Topic{topic("t", 2)}})
	step(t, g, epoch, Tick{})
	step(t, g, epoch, Join{Member: "b", Patterns: []string{"t"}, Session: session})
	step(t, g, epoch, Tick{})
	if want := epoch.Add(session); !g.Deadline().Equal(want) {
		t.Fatalf("deadline is %v", g.Deadline())
	}
	effects := step(t, g, epoch.Add(session), Tick{})
	if fence, ok := effects[0].(Fence); !ok || fence.Member != "a" {
		t.Errorf("got %+v", effects)
	}
	if got := owners(g); got["b"] != 2 {
		t.Errorf("got %v", got)
	}
}

func TestStaticMemberReturnsWithoutRebalance(t *testing.T) {
	g := New()
	for _, id := range []string{"a", "b"} {
		step(t, g, epoch, Join{Member: id, Static: true, Patterns: []string{"t"}, Session: session})
	}
	step(t, g, epoch, Topics{[]Topic{topic("t", 4)}})
	step(t, g, epoch, Tick{})
	step(t, g, epoch, Disconnect{"a"})
	if effects := step(t, g, epoch.Add(session/2), Tick{}); len(effects) != 0 {
		t.Errorf("others are disturbed: %+v", effects)
	}
	step(t, g, epoch.Add(session/2), Join{Member: "a", Static: true, Patterns: []string{"t"}, Session: session})
	effects := step(t, g, epoch.Add(session/2), Tick{})
	if assign := find[Assign](t, effects); assign.Member != "a" || len(assign.Positions) != 2 {
		t.Errorf("got %+v", effects)
	}
	if effects := step(t, g, epoch.Add(2*session), Tick{}); len(effects) != 0 {
		t.Errorf("others are disturbed: %+v", effects)
	}
}

func TestStaticMemberLosesPartitionsWithItsSession(t *testing.T) {
	g := New()
	step(t, g, epoch, Join{Member: "a", Static: true, Patterns: []string{"t"}, Session: session})
	step(t, g, epoch, Join{Member: "b", Patterns: []string{"t"}, Session: session})
	step(t, g, epoch, Topics{[]Topic{topic("t", 4)}})
	step(t, g, epoch, Tick{})
	step(t, g, epoch, Disconnect{"a"})
	step(t, g, epoch.Add(session), Tick{})
	if got := owners(g); got["b"] != 4 {
		t.Errorf("got %v", got)
	}
}

func TestCommitIsAllOrNothing(t *testing.T) {
	g := New()
	step(t, g, epoch, Join{Member: "a", Patterns: []string{"t"}, Session: session})
	step(t, g, epoch, Topics{[]Topic{topic("t", 2)}})
	step(t, g, epoch, Tick{})
	step(t, g, epoch, Commit{"a", 1, []Position{{Partition{"t", 0}, 5}}})
	for _, tc := range []struct {
		name  string
		event Commit
		want  error
	}{
		{"backwards", Commit{"a", 1, []Position{{Partition{"t", 1}, 9}, {Partition{"t", 0}, 4}}}, ErrBackwards},
		{"other partition", Commit{"a", 1, []Position{{Partition{"t", 1}, 9}, {Partition{"t", 2}, 4}}}, ErrStale},
		{"early generation", Commit{"a", 0, []Position{{Partition{"t", 1}, 9}}}, ErrStale},
		{"late generation", Commit{"a", 2, []Position{{Partition{"t", 1}, 9}}}, ErrStale},
		{"stranger", Commit{"x", 1, []Position{{Partition{"t", 1}, 9}}}, ErrUnknownMember},
	} {
		if _, err := g.Step(epoch, tc.event); !errors.Is(err, tc.want) {
			t.Errorf("%s: got %v", tc.name, err)
		}
	}
	if next, _ := g.Next(Partition{"t", 1}); next != 0 {
		t.Errorf("position moved to %d", next)
	}
}

func TestRecreatedTopicIsReadFromItsStart(t *testing.T) {
	g := New()
	step(t, g, epoch, Join{Member: "a", Patterns: []string{"t"}, Session: session})
	step(t, g, epoch, Topics{[]Topic{topic("t", 1)}})
	step(t, g, epoch, Tick{})
	step(t, g, epoch, Commit{"a", 1, []Position{{Partition{"t", 0}, 5}}})
	again := topic("t", 1)
	again.ID = "t-2"
	step(t, g, epoch, Topics{[]Topic{again}})
	effects := step(t, g, epoch, Tick{})
	if assign := find[Assign](t, effects); assign.Positions[0].Next != 0 {
		t.Errorf("got %+v", effects)
	}
}

func TestSeekSendsNewOffsetsToMembers(t *testing.T) {
	g := New()
	step(t, g, epoch, Join{Member: "a", Patterns: []string{"t"}, Session: session})
	step(t, g, epoch, Topics{[]Topic{topic("t", 2)}})
	step(t, g, epoch, Tick{})
	to := Seek{Positions: []Position{{Partition{"t", 1}, 9}}, TopicIDs: map[string]string{"t": "t-1"}}
	if _, err := g.Step(epoch, to); !errors.Is(err, ErrActive) {
		t.Errorf("got %v", err)
	}
	to.Force = true
	effects := step(t, g, epoch, to)
	if assign := find[Assign](t, effects); len(assign.Positions) != 1 || assign.Positions[0].Next != 9 {
		t.Errorf("got %+v", effects)
	}
	if _, err := g.Step(epoch, Commit{"a", 1, []Position{{Partition{"t", 1}, 10}}}); !errors.Is(err, ErrStale) {
		t.Errorf("an outdated commit undoes the seek: %v", err)
	}
}

func TestTrimCountsSkippedRecords(t *testing.T) {
	g := New()
	step(t, g, epoch, Topics{[]Topic{topic("t", 1)}})
	step(t, g, epoch, Trim{Position: Position{Partition{"t", 0}, 7}})
	step(t, g, epoch, Trim{Position: Position{Partition{"t", 0}, 5}})
	if next, _ := g.Next(Partition{"t", 0}); next != 7 || g.Skipped(Partition{"t", 0}) != 7 {
		t.Errorf("position %d, %d skipped", next, g.Skipped(Partition{"t", 0}))
	}
}

// TestOneMemberOfTenMovesOnlyItsShare checks that a rebalance disturbs no more partitions than needed.
func TestOneMemberOfTenMovesOnlyItsShare(t *testing.T) {
	g := New()
	step(t, g, epoch, Topics{[]Topic{topic("t", 100)}})
	for i := range 9 {
		step(t, g, epoch, Join{Member: fmt.Sprint("m", i), Patterns: []string{"t"}, Session: session})
	}
	settle(t, g, epoch)
	step(t, g, epoch, Join{Member: "new", Patterns: []string{"t"}, Session: session})
	revoked := 0
	for _, e := range step(t, g, epoch, Tick{}) {
		if r, ok := e.(Revoke); ok {
			revoked += len(r.Partitions)
		}
	}
	if revoked != 10 {
		t.Errorf("%d partitions move", revoked)
	}
}

// settle answers every revocation until nothing changes.
func settle(t *testing.T, g *Group, now time.Time) {
	t.Helper()
	for range 100 {
		for _, e := range step(t, g, now, Tick{}) {
			if r, ok := e.(Revoke); ok {
				step(t, g, now, Accept{r.Member, r.Generation})
			}
		}
		if g.Settled() {
			return
		}
	}
	t.Fatal("it does not settle")
}

func TestNewTopicMovesNoOtherPartition(t *testing.T) {
	g := New()
	step(t, g, epoch, Topics{[]Topic{topic("a.1", 3), topic("b", 5)}})
	for member, pattern := range map[string]string{"m1": "a.*", "m2": "a.*", "m3": "b"} {
		step(t, g, epoch, Join{Member: member, Patterns: []string{pattern}, Session: session})
	}
	settle(t, g, epoch)
	step(t, g, epoch, ChangeTopics{Topics: []Topic{topic("a.2", 3)}})
	for _, e := range step(t, g, epoch, Tick{}) {
		if r, ok := e.(Revoke); ok {
			t.Errorf("%s must release %v", r.Member, r.Partitions)
		}
	}
	if got := owners(g); got["m1"] != 3 || got["m2"] != 3 {
		t.Errorf("got %v", got)
	}
	step(t, g, epoch, ChangeTopics{Removed: []string{"a.1"}})
	settle(t, g, epoch)
	if got := owners(g); got["m1"]+got["m2"] != 3 || got["m1"] == 0 || got["m2"] == 0 {
		t.Errorf("got %v", got)
	}
}

func TestManyTopicsAndMembers(t *testing.T) {
	g := New()
	var topics []Topic
	for i := range 10_000 {
		topics = append(topics, topic(fmt.Sprint("t.", i), 1))
	}
	step(t, g, epoch, Topics{topics})
	for i := range 1000 {
		step(t, g, epoch, Join{Member: fmt.Sprint("m", i), Patterns: []string{"t.*"}, Session: session})
	}
	settle(t, g, epoch)
	for member, n := range owners(g) {
		if n != 10 {
			t.Errorf("%s has %d partitions", member, n)
		}
	}
}

// world checks a group from outside: it tracks the effects for each member.
type world struct {
	t         *testing.T
	rng       *rand.Rand
	g         *Group
	now       time.Time
	reads     map[Partition]string // the member that reads a partition
	pending   map[string]Generation
	known     map[string]Generation
	connected map[string]bool
	committed map[Partition]record.Offset
	topics    map[string]Topic

	kafka           [3]*kafkaClient // nil: it does not run
	saved           []StoredMember
	savedGeneration Generation
}

func (w *world) do(e Event) error {
	effects, err := w.g.Step(w.now, e)
	if _, isTick := e.(Tick); isTick {
		w.dropExpired()
	}
	for _, e := range effects {
		switch e := e.(type) {
		case Save:
			if e.Members {
				w.saved = w.g.StoredMembers()
				w.savedGeneration = w.g.generation
			}
		case Assign:
			if w.g.kafka[e.Member] != nil {
				continue
			}
			if !w.connected[e.Member] {
				w.t.Fatalf("%s is assigned partitions and is not connected", e.Member)
			}
			w.known[e.Member] = e.Generation
			for _, p := range e.Positions {
				if other := w.reads[p.Partition]; other != "" && other != e.Member {
					w.t.Fatalf("%v has the owners %s and %s", p.Partition, other, e.Member)
				}
				if p.Next < w.committed[p.Partition] {
					w.t.Fatalf("%v goes back from %d to %d", p.Partition, w.committed[p.Partition], p.Next)
				}
				w.reads[p.Partition] = e.Member
			}
		case Revoke:
			w.pending[e.Member] = e.Generation
			w.known[e.Member] = e.Generation
		case Fence:
			w.gone(e.Member)
		}
	}
	for p, o := range w.g.partitions {
		if o.owner != o.target && !w.g.stale && !w.g.moving[p] {
			w.t.Fatalf("%v belongs to %q and not to %q, and does not move", p, o.owner, o.target)
		}
	}
	return err
}

// gone forgets what a member reads, as its client does when it is fenced or has ended.
func (w *world) gone(member string) {
	for p, reader := range w.reads {
		if reader == member {
			delete(w.reads, p)
		}
	}
	delete(w.pending, member)
}

func (w *world) members() []string { return slices.Sorted(maps.Keys(w.g.members)) }

func (w *world) random() {
	id := fmt.Sprint("m", w.rng.IntN(6))
	static := id < "m3"
	switch n := w.rng.IntN(100); {
	case n < 15:
		if w.connected[id] && !static {
			return
		}
		w.gone(id)
		w.connected[id] = true
		patterns := [][]string{{"a.*"}, {"a.1"}, {">"}, {"a.2", "b"}}[w.rng.IntN(4)]
		_ = w.do(Join{Member: id, Static: static, Patterns: patterns, Session: session})
	case n < 22:
		w.gone(id)
		w.connected[id] = false
		_ = w.do(Disconnect{id})
	case n < 26:
		w.gone(id)
		w.connected[id] = false
		_ = w.do(Leave{id})
	case n < 45:
		if generation := w.pending[id]; generation != 0 {
			for p, reader := range w.reads {
				if reader == id && w.g.partitions[p] != nil && w.g.partitions[p].revoked != 0 {
					delete(w.reads, p)
				}
			}
			delete(w.pending, id)
			_ = w.do(Accept{id, generation})
		}
	case n < 75:
		if !w.connected[id] {
			return
		}
		p := Partition{[]string{"a.1", "a.2", "b"}[w.rng.IntN(3)], partition.ID(w.rng.IntN(5))}
		next, _ := w.g.Next(p)
		next += record.Offset(w.rng.IntN(5) - 1)
		owner := w.g.Owner(p)
		err := w.do(Commit{id, w.known[id], []Position{{p, next}}})
		if err == nil && w.reads[p] != id {
			w.t.Fatalf("%s commits %v, which %q owns", id, p, owner)
		}
		if err == nil {
			w.committed[p] = next
		}
	case n < 78:
		name := []string{"a.1", "a.2", "b"}[w.rng.IntN(3)]
		old := w.topics[name]
		w.topics[name] = Topic{Name: name, ID: old.ID, Start: make([]record.Offset, min(5, len(old.Start)+w.rng.IntN(2)))}
		if w.rng.IntN(2) == 0 {
			_ = w.do(ChangeTopics{Topics: []Topic{w.topics[name]}})
		} else {
			_ = w.do(Topics{slices.Collect(maps.Values(w.topics))})
		}
	case n < 95:
		_ = w.do(Tick{})
	default:
		w.now = w.now.Add(time.Duration(w.rng.Int64N(int64(session))))
		_ = w.do(Tick{})
	}
}

func TestRandomWalks(t *testing.T) {
	const walks = 300
	for seed := range uint64(walks) {
		w := &world{
			t: t, rng: rand.New(rand.NewPCG(seed, 1)), g: New(), now: epoch, reads: map[Partition]string{}, pending: map[string]Generation{},
			known: map[string]Generation{}, connected: map[string]bool{}, committed: map[Partition]record.Offset{}, topics: map[string]Topic{},
		}
		for _, name := range []string{"a.1", "a.2", "b"} {
			w.topics[name] = topic(name, 3)
		}
		_ = w.do(Topics{slices.Collect(maps.Values(w.topics))})
		for range 300 {
			w.random()
			if seed%2 == 1 {
				w.randomKafka()
			}
			if t.Failed() {
				t.Fatalf("seed %d", seed)
			}
		}
		// Without further trouble every partition gets an owner.
		_ = w.do(Tick{})
		converge(t, w.g, w.now, slices.DeleteFunc(w.kafka[:], func(c *kafkaClient) bool { return c == nil })...)
		w.now = w.now.Add(2 * KafkaSession)
		settle(t, w.g, w.now)
		for p, o := range w.g.partitions {
			readers := w.g.readers(w.members())[p.Topic]
			if (o.owner == "") != (len(readers) == 0) {
				t.Fatalf("seed %d: %v belongs to %q of %v", seed, p, o.owner, w.members())
			}
		}
	}
}
