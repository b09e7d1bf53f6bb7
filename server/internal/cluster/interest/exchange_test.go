package interest

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/live"
)

func TestInterestHasOneEntryPerPatternAndQueueGroup(t *testing.T) {
	all := cluster(t, 2)
	a, b := all[0], all[1]
	before := b.x.own.number // counts the messages
	var subs []*live.Sub
	for range 10 {
		for _, group := range []string{"", "g"} {
			_, s := b.subscribe("x", group)
			subs = append(subs, s)
		}
	}
	for _, s := range subs[2:] {
		b.Remove(s)
	}
	if n := b.x.own.number - before; n != 2 {
		t.Errorf("%d messages for subscriptions with 2 different keys", n)
	}
	settle(t, all...)
	if !a.HasReceiver([]byte("x")) || !a.HasQueue([]byte("x")) {
		t.Error("interest is missing")
	}
	b.Remove(subs[0])
	b.Remove(subs[1])
	settle(t, all...)
	if a.HasReceiver([]byte("x")) {
		t.Error("interest remains after the last subscription")
	}
}

func TestManySubscriptionsNeedFewMessagesAtConnect(t *testing.T) {
	a, b := start(t, 1), start(t, 2)
	const subscriptions = 100_000
	for i := range subscriptions {
		b.subscribe(fmt.Sprintf("devices.%d.state", i), "")
	}
	connect(t, a, b)
	if n := a.interest.Load(); n > 200 {
		t.Errorf("%d messages", n)
	}
	for _, subject := range []string{"devices.0.state", fmt.Sprintf("devices.%d.state", subscriptions-1)} {
		if !a.HasReceiver([]byte(subject)) {
			t.Errorf("no interest in %s", subject)
		}
	}
}

func TestMessageCrossesEachLinkOnce(t *testing.T) {
	all := cluster(t, 3)
	var inboxes []*inbox
	for _, b := range all {
		for _, pattern := range []string{"x.y", "x.*", ">"} {
			i, _ := b.subscribe(pattern, "")
			inboxes = append(inboxes, i)
		}
		i, _ := b.subscribe("x.*", "group of "+fmt.Sprint(b.id))
		inboxes = append(inboxes, i)
	}
	settle(t, all...)
	if n := all[0].publish("x.y", "1"); n != 4+2 {
		t.Errorf("%d receivers, want 4 here and 2 brokers", n)
	}
	for i, in := range inboxes {
		eventually(t, "the message arrives", func() bool { return in.count() > 0 })
		if got := in.all(); len(got) != 1 {
			t.Errorf("subscription %d received %q", i, got)
		}
	}
	for i, want := range []int64{0, 1, 1} {
		if got := all[i].forwarded.Load(); got != want {
			t.Errorf("broker %d received %d messages from others, want %d", all[i].id, got, want)
		}
	}
}

func TestForwardedMessageKeepsAllFields(t *testing.T) {
	all := cluster(t, 2)
	got := make(chan string, 3)
	i := &inbox{then: func(m *live.Message) {
		got <- fmt.Sprintf("%s %q %t %s %s %s", m.Subject, m.Name, m.Name == nil, m.Reply, m.Header, m.Payload)
	}}
	all[1].Add(live.NewSub(live.Options{Pattern: "x", Subscriber: i}))
	settle(t, all...)
	for _, test := range []struct {
		name []byte
		want string
	}{{nil, `x "" true re head body`}, {[]byte("other"), `x "other" false re head body`}} {
		all[0].Publish(new(live.Cache),
			&live.Message{Subject: []byte("x"), Name: test.name, Reply: []byte("re"), Header: []byte("head"), Payload: []byte("body")})
		if text := <-got; text != test.want {
			t.Errorf("received %s, want %s", text, test.want)
		}
	}
}

func TestQueueGroupGetsMessageOnceInTheCluster(t *testing.T) {
	all := cluster(t, 3)
	const messages = 200
	publishAll := func(from *broker) {
		for i := range messages {
			if n := from.publish("x", fmt.Sprint(i)); n != 1 {
				t.Fatalf("%d receivers", n)
			}
		}
		flush(t, all...)
	}
	second, _ := all[1].subscribe("x", "g")
	third, _ := all[2].subscribe("x", "g")
	settle(t, all...)
	publishAll(all[0])
	if a, b := second.count(), third.count(); a+b != messages || a == 0 || b == 0 {
		t.Errorf("members at two other brokers received %d and %d of %d", a, b, messages)
	}
	publishAll(all[1])
	if got := slices.Concat(second.all(), third.all()); len(got) != 2*messages || second.count() < messages {
		t.Errorf("received %d messages, and the local member only %d", len(got), second.count())
	}
}

// Each request is sent right after its reply subject is subscribed, as clients do. The other broker must already have
// that interest when the service replies.
func TestAnswerFindsNewInbox(t *testing.T) {
	all := cluster(t, 2)
	a, b := all[0], all[1]
	service := &inbox{then: func(m *live.Message) {
		if a.publish(string(m.Reply), "answer") != 1 {
			t.Errorf("nobody waits for the answer on %s", m.Reply)
		}
	}}
	a.Add(live.NewSub(live.Options{Pattern: "service", Subscriber: service}))
	settle(t, all...)
	for i := range 500 {
		reply := fmt.Sprintf("_INBOX.%d", i)
		in, s := b.subscribe(reply, "")
		if n := b.PublishOnce(new(live.Cache), &live.Message{Subject: []byte("service"), Reply: []byte(reply)}); n != 1 {
			t.Fatalf("request %d: %d receivers", i, n)
		}
		eventually(t, "the answer arrives", func() bool { return in.count() == 1 })
		b.Remove(s)
	}
	settle(t, all...)
	if n := b.publish("nowhere", ""); n != 0 {
		t.Errorf("%d receivers of a subject without subscriptions", n)
	}
	if !new(live.Served).Is(b.Router, []byte("service")) {
		t.Error("broker 2 does not see that a service uses the subject")
	}
	if a.HasReceiver([]byte("_INBOX.1")) {
		t.Error("the interest in an old answer remains")
	}
}

// publisher is a client with echo:false, which is also slowed down.
type publisher struct {
	slow      live.Receiver
	unflushed []live.Receiver
}

func (p *publisher) FlushLater(r live.Receiver) { p.unflushed = append(p.unflushed, r) }
func (p *publisher) SlowDown(r live.Receiver)   { p.slow = r }

// batched is a subscriber that counts messages when their publisher flushes them, as a connection does.
type batched struct {
	live.Receiver
	batch   live.Batch
	queued  int64
	flushed atomic.Int64
}

func (b *batched) Deliver(m *live.Message) bool {
	if b.queued++; b.batch != m.Batch {
		b.batch = m.Batch
		m.From.FlushLater(b)
	}
	return true
}

func (b *batched) Flush() { b.flushed.Store(b.queued) }

func TestEachBatchIsFlushedOnBothBrokers(t *testing.T) {
	all, in := cluster(t, 2), new(batched)
	all[1].Add(live.NewSub(live.Options{Pattern: "x", Subscriber: in}))
	settle(t, all...)
	sent := int64(0)
	for i, messages := range []int64{1, 1, 2000, 3} {
		p := new(publisher)
		for range messages {
			all[0].Publish(new(live.Cache), &live.Message{Subject: []byte("x"), From: p, Batch: live.Batch{Publisher: 1, Number: uint64(i)}})
		}
		if len(p.unflushed) != 1 {
			t.Fatalf("batch %d needs %d flushes", i, len(p.unflushed))
		}
		p.unflushed[0].Flush()
		sent += messages
		eventually(t, "the batch is flushed", func() bool { return in.flushed.Load() == sent })
	}
}

func TestOwnMessagesStayHiddenAndOthersKeepTheirOrder(t *testing.T) {
	all := cluster(t, 3)
	me, own := new(publisher), new(inbox)
	all[0].Add(live.NewSub(live.Options{Pattern: "x", Subscriber: own, NotFrom: me}))
	all[0].Add(live.NewSub(live.Options{Pattern: "x", QueueGroup: "g", Subscriber: own, NotFrom: me}))
	others := []*inbox{{}, {}}
	for i, in := range others {
		all[i+1].Add(live.NewSub(live.Options{Pattern: "x", Subscriber: in}))
	}
	settle(t, all...)
	const messages = 2000
	var want []string
	c, batch := new(live.Cache), live.Batch{Publisher: 1}
	for i := range messages {
		text := fmt.Sprint(i)
		want = append(want, text)
		all[0].Publish(c, &live.Message{Subject: []byte("x"), Payload: []byte(text), From: me, Batch: batch})
		if i%100 == 0 { // other interest changes meanwhile
			all[i/100%3].subscribe(text, "")
		}
	}
	flush(t, all...)
	if got := own.all(); len(got) != 0 {
		t.Errorf("%d own messages came back", len(got))
	}
	for i, in := range others {
		if got := in.all(); !slices.Equal(got, want) {
			t.Errorf("broker %d received %d messages of %d, or in another order", i+2, len(got), messages)
		}
	}
}

func TestBrokerThatDoesNotReadLosesMessages(t *testing.T) {
	all := cluster(t, 2)
	a, b := all[0], all[1]
	in, _ := b.subscribe("x", "")
	settle(t, all...)
	b.hold.Lock()
	p, c, payload := new(publisher), new(live.Cache), make([]byte, 100_000)
	slowed, sent := 0, 0
	for end := time.Now().Add(patience); a.x.Dropped() < 10; sent++ {
		if n := a.Publish(c, &live.Message{Subject: []byte("x"), Payload: payload, From: p, Batch: live.Batch{Publisher: 1}}); n != 1 {
			t.Fatalf("message %d has %d receivers", sent, n)
		}
		if p.slow != nil && slowed == 0 {
			slowed = sent
			if a.x.Dropped() > 0 {
				t.Error("the publisher was slowed down too late")
			}
		}
		if time.Now().After(end) {
			t.Fatal("nothing was dropped")
		}
	}
	if late := make(chan time.Time, 1); p.slow != nil {
		late <- time.Time{}
		p.slow.WaitCaughtUp(nil, late) // returns, although the broker does not read
	}
	b.hold.Unlock()
	p.slow.WaitCaughtUp(t.Context().Done(), nil)
	eventually(t, "the other messages arrive", func() bool { return int64(in.count()) == int64(sent)-a.x.Dropped() })
	if n := a.log.count("does not read fast enough"); n != 1 {
		t.Errorf("reported %d times", n)
	}
}

func TestInterestEndsWithTheConnection(t *testing.T) {
	all := cluster(t, 2)
	a, b := all[0], all[1]
	_, old := b.subscribe("old", "")
	kept, _ := b.subscribe("kept", "")
	settle(t, all...)
	for round := range 5 {
		lost := a.lost.Load()
		b.Cut()
		b.Remove(old) // while there is no connection, or after it has returned
		_, old = b.subscribe(fmt.Sprint("new", round), "")
		eventually(t, "the connection ends", func() bool { return a.lost.Load() > lost })
		settle(t, all...)
		for subject, want := range map[string]int{"old": 0, fmt.Sprint("new", round-1): 0, fmt.Sprint("new", round): 1, "kept": 1} {
			if n := a.publish(subject, ""); n != want {
				t.Errorf("round %d: %s has %d receivers, want %d", round, subject, n, want)
			}
		}
		eventually(t, "the message arrives", func() bool { return kept.count() == round+1 })
	}
	a.mesh.Follow(nil)
	if a.HasReceiver([]byte("kept")) || a.publish("kept", "") != 0 {
		t.Error("the interest of a broker that has left remains")
	}
}

// pair is a subscription of the cluster, and the same in a single router.
type pair struct {
	at              *broker
	sub, alone      *live.Sub
	got, want       *inbox
	pattern, queued string
}

// TestClusterAgreesWithOneRouter runs a random script on three brokers and on a single router.
func TestClusterAgreesWithOneRouter(t *testing.T) {
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	rnd := rand.New(rand.NewPCG(seed, 0))
	word := func(words ...string) string { return words[rnd.IntN(len(words))] }
	all, single := cluster(t, 3), &broker{Router: live.NewRouter()}
	var pairs []*pair
	for round := range 60 {
		for range rnd.IntN(8) {
			p := &pair{at: all[rnd.IntN(3)], pattern: word("a", "b", "*") + "." + word("a", "b", "*", ">"), queued: word("", "", "g", "h")}
			p.got, p.sub = p.at.subscribe(p.pattern, p.queued)
			p.want, p.alone = single.subscribe(p.pattern, p.queued)
			pairs = append(pairs, p)
		}
		for len(pairs) > 10 {
			i := rnd.IntN(len(pairs))
			pairs[i].at.Remove(pairs[i].sub)
			single.Remove(pairs[i].alone)
			pairs = slices.Delete(pairs, i, i+1)
		}
		if round%10 == 9 {
			from := []int64{all[1].lost.Load(), all[2].lost.Load()}
			all[0].Cut()
			eventually(t, "the connections end", func() bool { return all[1].lost.Load() > from[0] && all[2].lost.Load() > from[1] })
		}
		settle(t, all...)
		for i := range 20 {
			subject, payload := word("a", "b", "c")+"."+word("a", "b", "c"), fmt.Sprint(round, ".", i)
			if got, want := all[rnd.IntN(3)].publish(subject, payload), single.publish(subject, payload); (got > 0) != (want > 0) {
				t.Fatalf("%s has %d receivers, and %d with one broker", subject, got, want)
			}
		}
		flush(t, all...)
		compare(t, pairs)
	}
}

// compare checks that each subscription and each queue group has received the same messages in both worlds.
func compare(t *testing.T, pairs []*pair) {
	t.Helper()
	type world struct{ got, want []string }
	groups := map[string]*world{}
	for i, p := range pairs {
		name := p.queued
		if name == "" {
			name = fmt.Sprint("subscription ", i, " for ", p.pattern)
		}
		if groups[name] == nil {
			groups[name] = new(world)
		}
		w := groups[name]
		w.got, w.want = append(w.got, p.got.takeAll()...), append(w.want, p.want.takeAll()...)
	}
	for name, w := range groups {
		slices.Sort(w.got)
		slices.Sort(w.want)
		if !slices.Equal(w.got, w.want) {
			t.Fatalf("%s received %s, and with one broker %s", name, strings.Join(w.got, " "), strings.Join(w.want, " "))
		}
	}
}

// BenchmarkForward publishes to a subscriber at another broker.
func BenchmarkForward(b *testing.B) {
	all := cluster(b, 2)
	all[1].Add(live.NewSub(live.Options{Pattern: "x", Subscriber: nobody{}}))
	settle(b, all...)
	p, c := new(publisher), new(live.Cache)
	m := &live.Message{Subject: []byte("x"), Payload: make([]byte, 100), From: p, Batch: live.Batch{Publisher: 1}}
	b.ReportAllocs()
	for b.Loop() {
		all[0].Publish(c, m)
		if p.slow != nil {
			p.slow.WaitCaughtUp(b.Context().Done(), nil)
			p.slow = nil
		}
	}
	if n := all[0].x.Dropped(); n > 0 {
		b.Errorf("%d messages were dropped", n)
	}
}

// nobody is a subscriber that costs nothing.
type nobody struct{}

func (nobody) Deliver(*live.Message) bool { return true }
