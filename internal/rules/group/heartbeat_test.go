package group

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// kafkaClient is the client of a Kafka member. Like the real ones, it reports its partitions only after a change of its
// assignment or an error.
type kafkaClient struct {
	Heartbeat
	assigned   map[Partition]bool // in the last answer
	reads      map[Partition]bool
	mustReport bool
}

func newKafkaClient(id string, topics ...string) *kafkaClient {
	return &kafkaClient{Heartbeat: Heartbeat{Member: id, Topics: topics, Profile: KafkaProfile{ReleaseMS: 20_000}}}
}

func (c *kafkaClient) request() Heartbeat {
	e := c.Heartbeat
	if c.mustReport {
		e.Owned = map[PartitionByID]bool{}
		for p := range c.reads {
			e.Owned[PartitionByID{p.Topic + "-1", p.ID}] = true
		}
	}
	return e
}

func (c *kafkaClient) receive(g *Group) {
	c.mustReport = false
	c.Epoch = g.kafka[c.Member].kafka.Epoch
	c.assigned = map[Partition]bool{}
	for _, t := range g.Assignment(c.Member) {
		for _, id := range t.Partitions {
			c.assigned[Partition{t.Name, partition.ID(id)}] = true
		}
	}
}

func (c *kafkaClient) follow() {
	c.mustReport = c.mustReport || !maps.Equal(c.reads, c.assigned)
	c.reads = c.assigned
}

// converge lets clients send heartbeats until the group has settled.
func converge(t *testing.T, g *Group, now time.Time, clients ...*kafkaClient) {
	t.Helper()
	for range 20 {
		for _, c := range clients {
			step(t, g, now, c.request())
			c.receive(g)
			c.follow()
		}
		step(t, g, now, Tick{})
		for id, m := range g.members {
			if m.kafka == nil {
				step(t, g, now, Accept{id, g.generation})
			}
		}
		if g.Settled() {
			return
		}
	}
	t.Fatal("it does not settle")
}

func TestOnlyKafkaMembersGetPartitionsWithoutAPosition(t *testing.T) {
	g := New()
	step(t, g, epoch, Topics{[]Topic{{Name: "t", ID: "t-1", Start: []record.Offset{Undecided, Undecided}}}})
	a := newKafkaClient("a", "t")
	step(t, g, epoch, Join{Member: "text", Patterns: []string{"t"}, Session: session})
	step(t, g, epoch, a.request())
	step(t, g, epoch, Tick{})
	if got := owners(g); got["a"] != 1 || got["text"] != 0 || len(slices.Collect(g.AwaitingStart)) != 1 || g.HasPositions() {
		t.Errorf("the owners are %v", got)
	}
}

func TestRangeKeepsEqualPartitionsTogether(t *testing.T) {
	g := New()
	var clients []*kafkaClient
	step(t, g, epoch, Topics{[]Topic{topic("left", 5)}})
	for _, id := range []string{"c", "a", "b"} {
		c := newKafkaClient(id, "left", "right")
		c.Profile.Assignor = RangeAssignor
		clients = append(clients, c)
		converge(t, g, epoch, clients...)
	}
	step(t, g, epoch, ChangeTopics{Topics: []Topic{topic("right", 5)}})
	converge(t, g, epoch, clients...)
	for p := range g.partitions {
		if want := "aabbc"[p.ID : p.ID+1]; g.Owner(p) != want {
			t.Errorf("%v belongs to %s, want %s", p, g.Owner(p), want)
		}
	}
}

func TestKafkaMemberHasItsOwnReleaseTimeout(t *testing.T) {
	g := New()
	step(t, g, epoch, Topics{[]Topic{topic("t", 2)}})
	slow := newKafkaClient("slow", "t")
	slow.Profile.ReleaseMS = 60_000
	converge(t, g, epoch, slow)
	step(t, g, epoch, Join{Member: "text", Patterns: []string{"t"}, Session: session})
	for waited := time.Duration(0); waited <= time.Minute; waited += 10 * time.Second {
		step(t, g, epoch.Add(waited), slow.request())
		if got := g.LongestRelease(epoch.Add(waited)); got != waited {
			t.Errorf("the release has lasted %v, want %v", got, waited)
		}
		step(t, g, epoch.Add(waited), Tick{})
	}
	if g.HasKafkaMembers() || owners(g)["text"] != 2 {
		t.Errorf("the owners are %v", owners(g))
	}
}

func TestHeartbeatRefusesOtherClients(t *testing.T) {
	g := New()
	instance := KafkaProfile{Instance: "pod"}
	step(t, g, epoch, Heartbeat{Member: "a", User: "anna", Profile: instance})
	step(t, g, epoch, Join{Member: "text"})
	for name, row := range map[string]struct {
		event Heartbeat
		want  error
	}{
		"a stranger":          {Heartbeat{Member: "b", Epoch: 1}, ErrUnknownMember},
		"a later epoch":       {Heartbeat{Member: "a", Epoch: 2}, ErrFencedEpoch},
		"a second instance":   {Heartbeat{Member: "b", Profile: instance}, ErrInstanceInUse},
		"a replaced instance": {Heartbeat{Member: "b", Epoch: 1, Profile: instance}, ErrFencedInstance},
		"another user joins":  {Heartbeat{Member: "a", User: "bert"}, ErrForeignMember},
		"another user leaves": {Heartbeat{Member: "a", User: "bert", Epoch: LeaveEpoch}, ErrForeignMember},
		"another protocol":    {Heartbeat{Member: "text"}, ErrForeignMember},
	} {
		if _, err := g.Step(epoch, row.event); !errors.Is(err, row.want) {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

// randomKafka is a step of a Kafka member, or a change of the coordinator.
func (w *world) randomKafka() {
	slot := w.rng.IntN(len(w.kafka))
	c := w.kafka[slot]
	subscription := [][]string{{"a.1"}, {"a.1", "a.2", "b"}, {"a.2", "b"}}[w.rng.IntN(3)]
	switch n := w.rng.IntN(100); {
	case c == nil:
		c = newKafkaClient(fmt.Sprint("k", w.rng.Uint64()), subscription...)
		c.Profile.Assignor = []Assignor{"", UniformAssignor, RangeAssignor}[w.rng.IntN(3)]
		if slot == 0 {
			c.Profile.Instance = "pod"
		}
		w.kafka[slot] = c
	case n < 4:
		w.gone(c.Member)
		w.kafka[slot] = nil
		_ = w.do(Heartbeat{Member: c.Member, Epoch: AwayEpoch})
	case n < 9:
		c.Topics = subscription
	case n < 12:
		w.failOver()
	case n < 25:
		for p := range c.reads {
			if err := w.g.CheckKafkaCommit(c.Member, c.Epoch, []StoredPosition{w.g.Stored(p)}); err != nil {
				w.t.Fatalf("%s reads %v, and cannot commit: %v", c.Member, p, err)
			}
		}
	default:
		if err := w.do(c.request()); err != nil {
			w.t.Fatalf("%s with the epoch %d: %v", c.Member, c.Epoch, err)
		}
		c.mustReport = true
		if n >= 45 { // else the answer is lost
			c.receive(w.g)
			w.follow(c)
		}
	}
}

func (w *world) follow(c *kafkaClient) {
	c.follow()
	w.gone(c.Member)
	for p := range c.reads {
		if other := w.reads[p]; other != "" {
			w.t.Fatalf("%v has the owners %s and %s", p, other, c.Member)
		}
		w.reads[p] = c.Member
	}
}

// dropExpired ends the clients whose time is over.
func (w *world) dropExpired() {
	for slot, c := range w.kafka {
		if c != nil && c.Epoch > 0 && !w.g.HasMember(c.Member) {
			w.gone(c.Member)
			w.kafka[slot] = nil
		}
	}
}

// failOver restores the saved group at a new coordinator, which learns the topics in two steps. Native members lose
// their connections, and Kafka members keep reading.
func (w *world) failOver() {
	positions := w.g.Positions()
	w.g = New()
	w.g.Restore(w.now, w.savedGeneration, positions, w.saved)
	for id := range w.connected {
		w.gone(id)
	}
	clear(w.connected)
	_ = w.do(Topics{[]Topic{topic("b", 1)}})
	if w.rng.IntN(2) == 0 {
		_ = w.do(Tick{})
	}
	_ = w.do(Topics{slices.Collect(maps.Values(w.topics))})
}

func TestMembersThatExpireTogetherAreSavedOnce(t *testing.T) {
	g, now := New(), time.Unix(0, 0)
	for i := range 10 {
		step(t, g, now, newKafkaClient(fmt.Sprint(i)).request())
	}
	if effects, _ := g.Step(now.Add(KafkaSession), Tick{}); len(effects) != 1 {
		t.Errorf("the effects are %+v", effects)
	}
}
