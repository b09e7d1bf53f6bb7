package live

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// testRemote is another broker. It stores for which queue groups it gets each message.
type testRemote struct {
	id         int32
	full, away bool
	received   []string
}

func (b *testRemote) Broker() int32 { return b.id }
func (b *testRemote) HasRoom() bool { return !b.full && !b.away }

func (b *testRemote) Forward(m *Message, to []*Sub) bool {
	if b.away {
		return false
	}
	names := make([]string, len(to))
	for i, s := range to {
		names[i] = s.QueueGroup()
	}
	b.received = append(b.received, fmt.Sprintf("%s for [%s]", m.Subject, strings.Join(names, " ")))
	return true
}

// addAll adds subscriptions that are written as "broker pattern [queue group]". Broker 0 is the router's own.
func addAll(r *Router, others map[int32]*testRemote, local Subscriber, subs ...string) []*Sub {
	var all []*Sub
	for _, text := range subs {
		var id int32
		var o Options
		_, _ = fmt.Sscan(text, &id, &o.Pattern, &o.QueueGroup)
		if id == 0 {
			o.Subscriber = local
		} else {
			if others[id] == nil {
				others[id] = &testRemote{id: id}
			}
			o.Remote = others[id]
		}
		s := NewSub(o)
		r.Add(s)
		all = append(all, s)
	}
	return all
}

func TestPublishForwardsOncePerBroker(t *testing.T) {
	for _, test := range []struct {
		name string
		subs []string
		want map[int32]string // what each broker receives; there is no other message
		n    int
	}{
		{"no subscription matches", []string{"2 b", "3 a.b"}, nil, 0},
		{"several patterns", []string{"2 a", "2 *", "2 >"}, map[int32]string{2: "a for []"}, 1},
		{"several brokers", []string{"0 a", "2 a", "3 *"}, map[int32]string{2: "a for []", 3: "a for []"}, 3},
		{"queue group elsewhere", []string{"2 a g", "2 * g"}, map[int32]string{2: "a for [g]"}, 1},
		{"queue group with a local member", []string{"0 a g", "2 a g"}, nil, 1},
		{"queue group with a local member at another pattern", []string{"0 > g", "2 a g"}, nil, 1},
		{"local member of another queue group", []string{"0 a h", "2 a g"}, map[int32]string{2: "a for [g]"}, 2},
		{"everything together", []string{"0 a h", "2 a", "2 > g", "2 * h", "2 a i", "3 a"}, map[int32]string{2: "a for [ g i]", 3: "a for []"}, 3},
	} {
		t.Run(test.name, func(t *testing.T) {
			r, others := NewRouter(), map[int32]*testRemote{}
			subs := addAll(r, others, sink{}, test.subs...)
			var c Cache
			for name, publish := range map[string]func(*Cache, *Message) int{"cached": r.Publish, "once": r.PublishOnce} {
				if n := publish(&c, &Message{Subject: []byte("a")}); n != test.n {
					t.Errorf("%s: %d receivers, want %d", name, n, test.n)
				}
				for id, b := range others {
					if got := strings.Join(b.received, ", "); got != test.want[id] {
						t.Errorf("%s: broker %d received %q, want %q", name, id, got, test.want[id])
					}
					b.received = nil
				}
			}
			for _, s := range subs {
				r.Remove(s)
			}
			if !r.root.idle() || r.count.Load() != 0 || r.Len() != 0 {
				t.Error("the empty router keeps subscriptions")
			}
		})
	}
}

func TestQueueGroupChoosesAmongOtherBrokers(t *testing.T) {
	r, others := NewRouter(), map[int32]*testRemote{}
	local := &testSubscriber{refuses: true}
	addAll(r, others, local, "0 a g", "2 a g", "3 a g", "3 > g", "4 a g", "5 a g")
	others[4].full, others[5].away = true, true
	const messages = 300
	for range messages {
		if n := publish(r, "a"); n != 1 {
			t.Fatalf("%d receivers", n)
		}
	}
	a, b := len(others[2].received), len(others[3].received)
	if a+b != messages || a == 0 || b == 0 {
		t.Errorf("the brokers with room received %d and %d of %d", a, b, messages)
	}
	others[2].full, others[3].full, others[5].full = true, true, true
	if n := publish(r, "a"); n > 1 {
		t.Errorf("without room anywhere: %d receivers", n)
	}
}

func TestReceiveDeliversOnlyLocally(t *testing.T) {
	for _, test := range []struct {
		groups string // separated by commas
		want   [3]int // deliveries to the plain subscription, and to groups g and h
	}{
		{"", [3]int{1, 0, 0}}, {"g", [3]int{0, 1, 0}}, {",g", [3]int{1, 1, 0}}, {"g,h", [3]int{0, 1, 1}}, {"other", [3]int{}},
	} {
		r, others := NewRouter(), map[int32]*testRemote{}
		plain, _ := subscribe(r, "a", "")
		g, _ := subscribe(r, "a", "g")
		g2, _ := subscribe(r, "*", "g")
		h, _ := subscribe(r, ">", "h")
		addAll(r, others, nil, "2 a", "2 a other", "2 a g")
		var names [][]byte
		for name := range strings.SplitSeq(test.groups, ",") {
			names = append(names, []byte(name))
		}
		r.Receive(&Cache{}, &Message{Subject: []byte("a")}, names)
		r.Receive(&Cache{}, &Message{Subject: []byte("a.b.c")}, nil)
		if got := [3]int{plain.count(), g.count() + g2.count(), h.count()}; got != test.want || len(others[2].received) != 0 {
			t.Errorf("for %q: delivered %v, want %v; forwarded %q", test.groups, got, test.want, others[2].received)
		}
	}
}

func TestReceiverQueriesIncludeOtherBrokers(t *testing.T) {
	for _, test := range []struct {
		sub                     string
		service                 bool
		receiver, queue, served bool
	}{
		{"2 b", false, false, false, false},
		{"2 a", false, true, false, false},
		{"2 a", true, true, false, true},
		{"2 >", true, true, false, false},
		{"2 a g", false, true, true, true},
	} {
		r := NewRouter()
		s := addAll(r, map[int32]*testRemote{}, nil, test.sub, "2 *")
		r.Remove(s[1])
		if test.service {
			s[0].SetService()
		}
		a := []byte("a")
		if got := r.HasReceiver(a); got != test.receiver {
			t.Errorf("%q: HasReceiver is %t", test.sub, got)
		}
		if got := r.HasQueue(a); got != test.queue {
			t.Errorf("%q: HasQueue is %t", test.sub, got)
		}
		if got := new(Served).Is(r, a); got != test.served {
			t.Errorf("%q: Served is %t", test.sub, got)
		}
		if new(Unheard).Is(r, nil) {
			t.Errorf("%q: Unheard is true", test.sub)
		}
		r.Visit(a, func(Subscriber) { t.Errorf("%q: Visit finds a subscriber", test.sub) })
		if r.Len() != 0 {
			t.Errorf("%q: Len is %d", test.sub, r.Len())
		}
	}
}

func TestChangesHaveFirstAndLastSubscription(t *testing.T) {
	r := NewRouter()
	var got []Change
	r.Follow(func() { got = append(got, r.Changes()...) })
	subs := addAll(r, map[int32]*testRemote{}, sink{}, "0 a", "0 a", "0 a g", "0 a g", "2 a", "2 b")
	for range 2 {
		r.Publish(&Cache{}, &Message{Subject: []byte("a"), Reply: []byte("r")})
	}
	for _, s := range subs {
		r.Remove(s)
		r.Remove(s)
	}
	want := []Change{{Began, "a", ""}, {Began, "a", "g"}, {Serves, "a", ""}, {Serves, "a", ""}, {Ended, "a", ""}, {Ended, "a", "g"}}
	if !slices.Equal(got, want) {
		t.Errorf("changes are %v, want %v", got, want)
	}
}

// quietRemote accepts everything.
type quietRemote int32

func (b quietRemote) Broker() int32               { return int32(b) }
func (quietRemote) HasRoom() bool                 { return true }
func (quietRemote) Forward(*Message, []*Sub) bool { return true }

func TestForwardingDoesNotAllocate(t *testing.T) {
	r := NewRouter()
	for id := range quietRemote(3) {
		for _, group := range []string{"", "g", "h"} {
			r.Add(NewSub(Options{Pattern: "a", QueueGroup: group, Remote: id}))
		}
	}
	var c Cache
	m := &Message{Subject: []byte("a")}
	for name, publish := range map[string]func(*Cache, *Message) int{"cached": r.Publish, "once": r.PublishOnce} {
		if n := testing.AllocsPerRun(100, func() { publish(&c, m) }); n != 0 {
			t.Errorf("%s: %v allocations", name, n)
		}
	}
}

func BenchmarkPublishToOtherBroker(b *testing.B) {
	r := NewRouter()
	r.Add(NewSub(Options{Pattern: "a", Remote: quietRemote(2)}))
	var c Cache
	m := &Message{Subject: []byte("a")}
	b.ReportAllocs()
	for b.Loop() {
		r.Publish(&c, m)
	}
}
