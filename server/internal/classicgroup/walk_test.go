package classicgroup

import (
	"bytes"
	"cmp"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

var walks = flag.Int("walks", 300, "number of random walks")

// client behaves like a consumer: it joins, syncs, and then sends heartbeats.
type client struct {
	Identity
	generation int32
	members    []Member // if it leads
	next       string   // its next request
	waiting    Ticket
}

type walk struct {
	*testing.T
	random  *rand.Rand
	g       *Group
	now     time.Time
	clients []*client
	tickets Ticket
	open    map[Ticket]bool
	stores  []Store
	saved   Record
}

func (w *walk) act(c *client) {
	if c.waiting != 0 {
		return
	}
	if c.next == "beat" {
		w.follow(c, w.g.Heartbeat(w.now, c.Identity, c.generation))
		return
	}
	w.tickets++
	c.waiting, w.open[w.tickets] = w.tickets, true
	if c.next == "sync" {
		all := make(map[string][]byte)
		for i, m := range c.members {
			all[m.ID] = fmt.Append(nil, c.generation, i)
		}
		w.g.Sync(w.now, c.waiting, Sync{Identity: c.Identity, Generation: c.generation, Assignments: all})
		return
	}
	protocols := []Protocol{{Name: "range"}, {Name: "sticky"}}
	if w.random.IntN(4) == 0 {
		slices.Reverse(protocols)
	}
	w.g.Join(w.now, c.waiting, Join{
		Member: Member{Identity: c.Identity, SessionMS: 10_000, RebalanceMS: 30_000, Protocols: protocols},
		Type:   "t", FreshID: fmt.Sprint("m", w.tickets), RequireID: w.random.IntN(2) == 0, CanSkip: w.random.IntN(2) == 0,
	})
}

func (w *walk) follow(c *client, code Code) {
	if code != OK {
		c.next = "join"
	}
	if code == UnknownMember || code == FencedInstance {
		c.ID = ""
	}
}

// deliver passes the effects on, and checks them and the state.
func (w *walk) deliver() {
	e := w.g.Effects()
	w.stores = append(w.stores, e.Stores...)
	for _, a := range e.Answers {
		if !w.open[a.Ticket] {
			w.Fatalf("a second answer: %+v", a)
		}
		delete(w.open, a.Ticket)
		if i := slices.IndexFunc(w.clients, func(c *client) bool { return c.waiting == a.Ticket }); i >= 0 {
			w.receive(w.clients[i], a)
		}
	}
	waiting := 0
	for _, m := range w.g.members {
		waiting += int(min(m.join, 1) + min(m.sync, 1))
		if m.Instance != "" && w.g.instances[m.Instance] != m {
			w.Fatalf("two members of instance %s", m.Instance)
		}
	}
	if waiting != len(w.open) || (w.g.state == Empty) != (len(w.g.members) == 0) ||
		w.g.state != Empty && waiting > 0 && len(w.stores) == 0 && w.g.Deadline().IsZero() {
		w.Fatalf("%d of %d requests wait in %+v", waiting, len(w.open), w.g)
	}
}

func (w *walk) receive(c *client, a Answer) {
	c.waiting, c.ID = 0, cmp.Or(a.MemberID, c.ID)
	switch w.follow(c, a.Code); {
	case a.Code != OK:
	case c.next == "sync":
		i := slices.IndexFunc(w.saved.Members, func(m Member) bool { return m.ID == c.ID })
		if c.next = "beat"; a.Generation != c.generation || w.saved.Generation != c.generation ||
			i < 0 || !bytes.Equal(w.saved.Members[i].Assignment, a.Assignment) || a.Assignment == nil {
			w.Fatalf("%+v is not stored in %+v", a, w.saved)
		}
	default:
		c.next, c.generation, c.members = "sync", a.Generation, a.Members
	}
}

func (w *walk) finishStore(durable bool) {
	if len(w.stores) == 0 {
		return
	}
	s := w.stores[0]
	if w.stores = w.stores[1:]; durable {
		if s.Record.Generation < w.saved.Generation {
			w.Fatalf("generation %d is stored after %d", s.Record.Generation, w.saved.Generation)
		}
		w.saved = s.Record
	}
	w.g.Stored(w.now, s.Serial, durable)
}

func (w *walk) pass(d time.Duration) {
	if w.now = w.now.Add(d); !w.g.Deadline().IsZero() && !w.g.Deadline().After(w.now) {
		if w.g.Tick(w.now); !w.g.Deadline().IsZero() && !w.g.Deadline().After(w.now) {
			w.Fatalf("a tick has left its deadline: %+v", w.g)
		}
	}
}

func (w *walk) disturb() {
	c := w.clients[w.random.IntN(len(w.clients))]
	switch n := w.random.IntN(100); {
	case n < 65:
		w.act(c)
	case n < 78:
		w.finishStore(n > 65)
	case n < 90:
		w.pass(time.Duration(w.random.IntN(3000)) * time.Millisecond)
	case n < 93: // its process is replaced
		*c = client{Identity: Identity{Instance: c.Instance}}
	case n < 96: // its connection breaks
		c.waiting = 0
	case n < 99:
		w.g.Leave(w.now, []Identity{c.Identity})
	default: // the coordinator fails
		w.g, w.stores = New(w.now, w.saved), nil
		for _, c := range w.clients {
			c.waiting = 0
		}
		clear(w.open)
	}
	w.deliver()
}

// Each request must get one response, assignments must be stored before clients receive them, and the group must become
// stable after the faults stop.
func TestRandomWalksKeepGroupInvariants(t *testing.T) {
	for seed := range uint64(*walks) {
		t.Run(fmt.Sprint("seed", seed), func(t *testing.T) {
			w := &walk{T: t, random: rand.New(rand.NewPCG(seed, 0)), now: time.Unix(1e9, 0), g: New(time.Time{}, Record{}), open: make(map[Ticket]bool)}
			for i := range 1 + w.random.IntN(5) {
				w.clients = append(w.clients, &client{Identity: Identity{Instance: []string{"", fmt.Sprint("i", i)}[w.random.IntN(2)]}})
			}
			for range 500 {
				w.disturb()
			}
			for range 100 {
				for _, c := range w.clients {
					w.act(c)
					w.deliver()
				}
				w.finishStore(true)
				w.deliver()
				w.pass(time.Second)
				w.deliver()
			}
			if w.g.state != Stable || len(w.g.members) != len(w.clients) || slices.ContainsFunc(w.clients, func(c *client) bool { return c.next != "beat" }) {
				t.Fatalf("%d clients have not settled: %+v", len(w.clients), w.g)
			}
		})
	}
}
