package live

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
)

// testSubscriber stores the messages that it receives.
type testSubscriber struct {
	mu       sync.Mutex
	quota    Quota
	refuses  bool // it accepts no message
	received []string
	enough   func()
}

func (e *testSubscriber) Deliver(m *Message) bool {
	e.mu.Lock()
	if e.refuses {
		e.mu.Unlock()
		return false
	}
	ok, last := e.quota.Claim()
	if ok {
		e.received = append(e.received, fmt.Sprintf("%s %s %s %s", m.Subject, m.Reply, m.Header, m.Payload))
	}
	e.mu.Unlock()
	if last {
		e.enough()
	}
	return ok
}

func (e *testSubscriber) count() int {
	e.mu.Lock()
	defer e.mu.Unlock()
	return len(e.received)
}

func subscribe(r *Router, pattern, queueGroup string) (*testSubscriber, *Sub) {
	e := &testSubscriber{}
	s := NewSub(Options{Pattern: pattern, QueueGroup: queueGroup, Subscriber: e})
	e.enough = func() { r.Remove(s) }
	r.Add(s)
	return e, s
}

func publish(r *Router, subject string) int {
	var c Cache
	return r.Publish(&c, &Message{Subject: []byte(subject)})
}

func TestPublishMatchesPatterns(t *testing.T) {
	for _, test := range []struct {
		pattern, subject string
		want             bool
	}{
		{"a", "a", true}, {"a", "b", false}, {"a", "a.b", false}, {"a.b", "a", false},
		{"*", "a", true}, {"*", "a.b", false}, {"a.*", "a.b", true}, {"a.*", "a", false}, {"*.b", "a.b", true}, {"a.*.c", "a.b.c", true},
		{">", "a", true}, {">", "a.b.c", true}, {"a.>", "a.b", true}, {"a.>", "a.b.c", true}, {"a.>", "a", false}, {"*.>", "a.b", true}, {"*.>", "a", false},
		{"a.b*", "a.b*", true}, {"a.b*", "a.bc", false}, {"a.>b", "a.>b", true},
		{">", "", false}, {">", "a..b", false}, {">", ".a", false}, {">", "a.", false}, {"*", "", false},
		{"a.*", "a.*", true}, {"a.b", "a.*", false}, {"a.>", "a.>", true}, // a subject that looks like a pattern is one subject
	} {
		r := NewRouter()
		e, _ := subscribe(r, test.pattern, "")
		if n := publish(r, test.subject); (n == 1) != test.want || e.count() != n {
			t.Errorf("%q on %q: delivered to %d", test.subject, test.pattern, n)
		}
	}
}

func TestPublishDeliversAllFields(t *testing.T) {
	r := NewRouter()
	e, _ := subscribe(r, "a", "")
	var c Cache
	r.Publish(&c, &Message{Subject: []byte("a"), Reply: []byte("re"), Header: []byte("head"), Payload: []byte("body")})
	if want := []string{"a re head body"}; !slices.Equal(e.received, want) {
		t.Errorf("received %q", e.received)
	}
}

func TestPublishDeliversOnceToAQueueGroupWithSeveralPatterns(t *testing.T) {
	r := NewRouter()
	a, _ := subscribe(r, "x.y", "g")
	b, _ := subscribe(r, "x.*", "g")
	other, _ := subscribe(r, "x.*", "h")
	plain, _ := subscribe(r, ">", "")
	for range 300 {
		if n := publish(r, "x.y"); n != 3 {
			t.Fatalf("delivered to %d", n)
		}
	}
	if a.count()+b.count() != 300 || a.count() == 0 || b.count() == 0 || other.count() != 300 || plain.count() != 300 {
		t.Errorf("members received %d and %d, the other group %d, the plain one %d", a.count(), b.count(), other.count(), plain.count())
	}
	b.refuses = true
	before := a.count()
	for range 100 {
		publish(r, "x.y")
	}
	if a.count() != before+100 {
		t.Errorf("what one member does not take reaches the other %d times of 100", a.count()-before)
	}
}

func TestQuotaIsExactWithConcurrentPublishers(t *testing.T) {
	r := NewRouter()
	e, _ := subscribe(r, "a", "")
	if e.quota.Limit(500) {
		t.Fatal("the limit is reached before the first message")
	}
	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			var c Cache
			for range 200 {
				r.Publish(&c, &Message{Subject: []byte("a")})
			}
		})
	}
	wg.Wait()
	if e.count() != 500 || r.Len() != 0 {
		t.Errorf("received %d of 500, %d subscriptions are left", e.count(), r.Len())
	}
	if !e.quota.Limit(500) || !e.quota.Limit(0) || e.quota.Limit(501) {
		t.Error("a limit that was reached, or not, is reported wrongly")
	}
}

func TestPublishSkipsSubscriptionsNotFromThePublisher(t *testing.T) {
	type publisher struct {
		Publisher
		_ int // two of them have different addresses
	}
	r, me := NewRouter(), new(publisher)
	e := &testSubscriber{}
	r.Add(NewSub(Options{Pattern: "a", Subscriber: e, NotFrom: me}))
	var c Cache
	if n := r.Publish(&c, &Message{Subject: []byte("a"), From: me}); n != 0 {
		t.Errorf("own message delivered to %d", n)
	}
	if n := r.Publish(&c, &Message{Subject: []byte("a"), From: new(publisher)}); n != 1 || e.count() != 1 {
		t.Errorf("another's message delivered to %d", n)
	}
}

func TestCacheNoticesChangedSubscriptions(t *testing.T) {
	r := NewRouter()
	var c Cache
	m := &Message{Subject: []byte("a")}
	for round := range 3 {
		if n := r.Publish(&c, m); n != 0 {
			t.Fatalf("round %d: delivered to %d before the first subscription", round, n)
		}
		_, s := subscribe(r, "a", "")
		_, all := subscribe(r, ">", "")
		if n := r.Publish(&c, m); n != 2 {
			t.Fatalf("round %d: delivered to %d of 2", round, n)
		}
		r.Remove(s)
		r.Remove(s) // twice is safe
		if n := r.Publish(&c, m); n != 1 {
			t.Fatalf("round %d: delivered to %d of 1", round, n)
		}
		r.Remove(all)
	}
	subscribe(r, "*", "")
	for i := range 3 * cacheMax { // more subjects than it remembers
		if n := r.Publish(&c, &Message{Subject: fmt.Appendf(nil, "s%d", i)}); n != 1 || len(c.known) > cacheMax {
			t.Fatalf("subject %d: delivered to %d, %d subjects are remembered", i, n, len(c.known))
		}
	}
}

func TestAddIgnoresRemovedSubscriptions(t *testing.T) {
	r := NewRouter()
	s := NewSub(Options{Pattern: "a", Subscriber: &testSubscriber{}})
	r.Remove(s)
	r.Add(s)
	if r.Len() != 0 || publish(r, "a") != 0 {
		t.Error("it is there")
	}
}

func TestVisitFindsMembersOfQueueGroups(t *testing.T) {
	r := NewRouter()
	a, _ := subscribe(r, "a.*", "")
	b, _ := subscribe(r, "a.b", "g")
	c, _ := subscribe(r, "a.>", "g")
	subscribe(r, "b", "")
	found := map[Subscriber]int{}
	r.Visit([]byte("a.b"), func(s Subscriber) { found[s]++ })
	if len(found) != 3 || found[a] != 1 || found[b] != 1 || found[c] != 1 {
		t.Errorf("found %v", found)
	}
}

func TestOwnersIgnoresFiltersAndEndedSubscriptions(t *testing.T) {
	r := NewRouter()
	add := func(o Options) *Sub {
		s := NewSub(o)
		r.Add(s)
		return s
	}
	r.SetFilter(add(Options{Pattern: "a.*", Owner: "filtered"}), func([]byte) bool { return false })
	add(Options{Pattern: "a.b", QueueGroup: "g", Owner: "member"})
	add(Options{Pattern: "a.b"})
	add(Options{Pattern: "a.c", Owner: "other"})
	r.Remove(add(Options{Pattern: "a.>", Owner: "ended"}))
	if got := r.Owners([]byte("a.b")); len(got) != 2 || got[0] != "filtered" || got[1] != "member" {
		t.Errorf("found %v", got)
	}
}

// model is the router as one would explain it: a list that is walked for each message.
type model struct {
	subs []modelSub
}

type modelSub struct {
	pattern, queueGroup string
	sub                 *Sub
	testSubscriber      *testSubscriber
}

func (m *model) matches(subject string) (plain []modelSub, queueGroups map[string][]modelSub) {
	queueGroups = map[string][]modelSub{}
	for _, s := range m.subs {
		switch {
		case !naive(strings.Split(s.pattern, "."), strings.Split(subject, ".")):
		case s.queueGroup == "":
			plain = append(plain, s)
		default:
			queueGroups[s.queueGroup] = append(queueGroups[s.queueGroup], s)
		}
	}
	return plain, queueGroups
}

func naive(pattern, subject []string) bool {
	if slices.Contains(subject, "") {
		return false
	}
	for i, p := range pattern {
		switch {
		case p == ">" && i == len(pattern)-1:
			return len(subject) > i
		case i >= len(subject) || p != "*" && p != subject[i]:
			return false
		}
	}
	return len(pattern) == len(subject)
}

func TestRouterAgreesWithAModel(t *testing.T) {
	for seed := range uint64(200) {
		runScript(t, rand.New(rand.NewPCG(seed, 1)))
	}
}

func runScript(t *testing.T, rnd *rand.Rand) {
	t.Helper()
	token := func(words ...string) string { return words[rnd.IntN(len(words))] }
	pick := func(words ...string) string {
		tokens := make([]string, 1+rnd.IntN(4))
		for i := range tokens {
			tokens[i] = token(words...)
		}
		return strings.Join(tokens, ".")
	}
	r, m := NewRouter(), &model{}
	var c Cache
	for range 150 {
		switch k := rnd.IntN(10); {
		case k < 3:
			s := modelSub{pattern: pick("a", "b", "c", "*", "*", ">"), queueGroup: token("", "", "g", "h")}
			s.testSubscriber, s.sub = subscribe(r, s.pattern, s.queueGroup)
			m.subs = append(m.subs, s)
		case k < 4 && len(m.subs) > 0:
			i := rnd.IntN(len(m.subs))
			r.Remove(m.subs[i].sub)
			m.subs = slices.Delete(m.subs, i, i+1)
		default:
			compare(t, r, m, &c, pick("a", "b", "c", "d", "a", ""))
		}
		if r.Len() != len(m.subs) {
			t.Fatalf("router has %d subscriptions, model %d", r.Len(), len(m.subs))
		}
	}
	for _, s := range m.subs {
		r.Remove(s.sub)
	}
	if !r.root.idle() {
		t.Fatal("the empty router keeps nodes")
	}
}

// compare publishes one message, with or without a cached lookup, and compares which subscribers receive it.
func compare(t *testing.T, r *Router, m *model, c *Cache, subject string) {
	t.Helper()
	before := map[*testSubscriber]int{}
	for _, s := range m.subs {
		before[s.testSubscriber] = s.testSubscriber.count()
	}
	publish := r.Publish
	if len(subject)%2 == 0 {
		publish = r.PublishOnce
	}
	n := publish(c, &Message{Subject: []byte(subject)})
	plain, queueGroups := m.matches(subject)
	if want := len(plain) + len(queueGroups); n != want {
		t.Fatalf("%q: delivered to %d, want %d", subject, n, want)
	}
	for _, s := range plain {
		before[s.testSubscriber]++
	}
	for name, members := range queueGroups {
		got := 0
		for _, s := range members {
			got += s.testSubscriber.count() - before[s.testSubscriber]
			before[s.testSubscriber] = s.testSubscriber.count()
		}
		if got != 1 {
			t.Fatalf("%q: group %s received it %d times", subject, name, got)
		}
	}
	for _, s := range m.subs {
		if s.testSubscriber.count() != before[s.testSubscriber] {
			t.Fatalf("%q: %q received it %d times, want %d", subject, s.pattern, s.testSubscriber.count(), before[s.testSubscriber])
		}
	}
}

func FuzzRouter(f *testing.F) {
	f.Add("a.*.c", "a.b.c")
	f.Add(">", "a..b")
	f.Add("a.>", "a.>")
	f.Add("..", "..")
	f.Fuzz(func(t *testing.T, pattern, subject string) {
		r := NewRouter()
		_, s := subscribe(r, pattern, "")
		if got, want := publish(r, subject) == 1, naive(strings.Split(pattern, "."), strings.Split(subject, ".")); got != want {
			t.Fatalf("%q on %q: %v, want %v", subject, pattern, got, want)
		}
		r.Remove(s)
		if !r.root.idle() {
			t.Fatal("the empty router keeps nodes")
		}
	})
}

func TestPublishDoesNotAllocate(t *testing.T) {
	r := NewRouter()
	quiet := &testSubscriber{refuses: true}
	for _, p := range []string{"a.b", "a.*", "_INBOX.x.*"} {
		r.Add(NewSub(Options{Pattern: p, Subscriber: quiet}))
		r.Add(NewSub(Options{Pattern: p, QueueGroup: "g", Subscriber: quiet}))
	}
	var c Cache
	here, nowhere, inbox := &Message{Subject: []byte("a.b")}, &Message{Subject: []byte("a.b.c")}, &Message{Subject: []byte("_INBOX.x.1")}
	for name, f := range map[string]func(){
		"to somebody": func() { r.Publish(&c, here) },
		"to nobody":   func() { r.Publish(&c, nowhere) },
		"once":        func() { r.PublishOnce(&c, inbox) },
	} {
		f()
		if n := testing.AllocsPerRun(100, f); n != 0 {
			t.Errorf("%s: %v allocations", name, n)
		}
	}
}

// nobody is a subscriber that costs nothing.
type nobody struct{}

func (nobody) Deliver(*Message) bool { return true }

func BenchmarkPublish(b *testing.B) {
	for _, n := range []int{0, 1, 100, 10_000} {
		b.Run(fmt.Sprintf("subscriptions=%d/all=match", n), func(b *testing.B) { publishTo(b, n, func(int) string { return "live.x" }) })
		b.Run(fmt.Sprintf("subscriptions=%d/one=match", n), func(b *testing.B) {
			publishTo(b, n, func(i int) string { return fmt.Sprintf("live.%d", i) }, "live.0")
		})
	}
}

func publishTo(b *testing.B, n int, pattern func(i int) string, subject ...string) {
	r := NewRouter()
	for i := range n {
		r.Add(NewSub(Options{Pattern: pattern(i), Subscriber: nobody{}}))
	}
	m := &Message{Subject: []byte("live.x"), Payload: make([]byte, 100)}
	if len(subject) > 0 {
		m.Subject = []byte(subject[0])
	}
	var c Cache
	b.ReportAllocs()
	for b.Loop() {
		r.Publish(&c, m)
	}
}

func BenchmarkPublishWhileSubscriptionsChange(b *testing.B) {
	r := NewRouter()
	for i := range 10_000 {
		r.Add(NewSub(Options{Pattern: fmt.Sprintf("live.%d.*", i), Subscriber: nobody{}}))
	}
	var c Cache
	m := &Message{Subject: []byte("live.1.x")}
	b.ReportAllocs()
	for b.Loop() {
		s := NewSub(Options{Pattern: "_INBOX.a.b", Subscriber: nobody{}})
		r.Add(s)
		r.Publish(&c, m)
		r.Remove(s)
	}
}

func TestWatchReportsChangesOfMatchingSubscriptions(t *testing.T) {
	for pattern, want := range map[string]int{"a.b": 3, "a.*": 3, "a.>": 3, "a.c": 0, "a.b.*": 0, "*.b": 0, ">": 0} {
		r := NewRouter()
		changes := 0
		stopOther := r.Watch("a.b", func() { t.Error("a stopped watch was called") })
		r.Watch("a.b", func() { changes++ })
		stopOther()
		s := NewSub(Options{Pattern: pattern, Subscriber: &testSubscriber{}})
		r.Add(s)
		r.SetFilter(s, func([]byte) bool { return false })
		r.Remove(s)
		if changes != want {
			t.Errorf("%s: %d changes were reported, want %d", pattern, changes, want)
		}
	}
}
