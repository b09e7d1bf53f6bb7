package classicgroup

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
)

// scene plays a script. Members are named after their ids, and a ticket has the name of its member.
type scene struct {
	g      *Group
	now    time.Time
	names  []string // by ticket
	stores []Store  // without an outcome
	saved  Record
}

// play runs a step such as "join a", and returns its results. A join can have options: @instance, new, invite, skip, and
// protocols such as range=1. Sessions last 10 s, and rebalances 30 s.
func (s *scene) play(step string) string {
	words := append(strings.Fields(step), "")
	who, generation, out := Identity{ID: words[1]}, s.g.generation, []string{}
	j := Join{Type: "consumer", FreshID: who.ID, Member: Member{SessionMS: 10_000, RebalanceMS: 30_000}}
	for _, word := range words[min(2, len(words)):] {
		name, metadata, isProtocol := strings.Cut(word, "=")
		switch {
		case isProtocol:
			j.Protocols = append(j.Protocols, Protocol{name, []byte(metadata)})
		case strings.HasPrefix(word, "@"):
			who.Instance = word
		case word == "new", word == "invite":
			who.ID, j.RequireID = "", word == "invite"
		case word == "skip":
			j.CanSkip = true
		case word == "old":
			generation--
		case word == "outside":
			who.ID, generation = "", -1
		case word == "connect":
			j.Type = word
		}
	}
	s.names = append(s.names, words[1])
	switch ticket := Ticket(len(s.names)); words[0] {
	case "join":
		if j.Identity = who; j.Protocols == nil {
			j.Protocols = []Protocol{{Name: "range"}}
		}
		s.g.Join(s.now, ticket, j)
	case "sync":
		s.g.Sync(s.now, ticket, Sync{Identity: who, Generation: generation, Assignments: map[string][]byte{"a": []byte("A"), "b": []byte("B")}})
	case "beat":
		out = append(out, fmt.Sprint(s.g.Heartbeat(s.now, who, generation)))
	case "commit":
		out = append(out, fmt.Sprint(s.g.MayCommit(s.now, who, generation)))
	case "leave":
		out = append(out, fmt.Sprint(s.g.Leave(s.now, []Identity{who})[0]))
	case "wait":
		d, _ := time.ParseDuration(words[1])
		s.now = s.now.Add(d)
		if at := s.g.Deadline(); !at.IsZero() && !at.After(s.now) {
			s.g.Tick(s.now)
		}
	case "stored", "failed":
		if words[0] == "stored" {
			s.saved = s.stores[0].Record
		}
		s.g.Stored(s.now, s.stores[0].Serial, words[0] == "stored")
		s.stores = s.stores[1:]
	case "restart":
		s.g, s.stores = New(s.now, s.saved), nil
	}
	e := s.g.Effects()
	for _, a := range e.Answers {
		out = append(out, s.names[a.Ticket-1]+":"+describe(a))
	}
	for _, one := range e.Stores {
		s.stores, out = append(s.stores, one), append(out, fmt.Sprint("store", len(one.Record.Members)))
	}
	return strings.Join(out, " ")
}

// describe returns a code, an assignment, or generation/protocol/leader/members.
func describe(a Answer) string {
	switch {
	case a.Code != OK:
		return fmt.Sprint(a.Code)
	case a.Assignment != nil:
		return string(a.Assignment)
	case a.SkipAssignment:
		return fmt.Sprintf("%d/%s/%s/%d/skip", a.Generation, a.Protocol, a.Leader, len(a.Members))
	}
	return fmt.Sprintf("%d/%s/%s/%d", a.Generation, a.Protocol, a.Leader, len(a.Members))
}

func TestGroupProducesScriptedEffects(t *testing.T) {
	const (
		settle = "; wait 200ms > a:1/range/a/2 b:1/range/a/0; sync b; sync a > store2; stored > a:A b:B; "
		pair   = "join a new; join b new" + settle
		static = "join a new @x; join b new @y" + settle
	)
	for name, script := range map[string]string{
		"a lone member waits briefly":  "join a invite > a:79; join a; wait 199ms; wait 1ms > a:1/range/a/1; beat a > 0; sync a > store1; stored > a:A",
		"an invited member is awaited": "join b invite > b:79; join a new; wait 9s; wait 1s > a:1/range/a/1; join b > b:25",
		"an invited member leaves":     "join b invite > b:79; join a new; wait 1s; leave b > 0 a:1/range/a/1",
		"strangers": pair +
			"beat c > 25; sync c > c:25; join c > c:25; leave c > 25; commit c > 25; commit c outside > 25; beat a @x > 25",
		"old generation": pair + "beat a old > 22; sync a old > a:22; commit a old > 22",
		"a third member": pair + "join c new; beat a > 27; commit a > 0; " +
			"sync a > a:27; join a; join b > a:2/range/a/3 b:2/range/a/0 c:2/range/a/0; commit a > 27",
		"a follower repeats":                  pair + "join b > b:1/range/a/0; sync b > b:B; beat a > 0",
		"a follower changes":                  pair + "join b range=owned; beat a > 27; join b range=owned > b:27",
		"the leader asks for a rebalance":     pair + "join a; beat b > 27",
		"the leader leaves":                   pair + "leave a > 0; join b > b:2/range/b/1",
		"all leave":                           pair + "leave a > 0; leave b > 0 store0; commit c outside > 0; join c new connect; wait 1s > c:3/range/c/1",
		"a session ends":                      pair + "wait 9s; beat a > 0; wait 1s; beat b > 25; beat a > 27",
		"a waiting join outlasts its session": pair + "join a; wait 9s; beat b > 27; wait 9s; beat b > 27; wait 9s; beat b > 27; wait 3s > a:2/range/a/1",
		"the leader never syncs": "join a new; join b new; wait 1s > a:1/range/a/2 b:1/range/a/0; " +
			"sync b; wait 9s; beat a > 0; wait 9s; beat a > 0; wait 9s; beat a > 0; wait 3s > b:27; beat a > 25",
		"no common protocol": pair + "join c new sticky= > c:23; join c new connect > c:23; beat a > 0",
		"most votes win": "join a new range= sticky=; join b new sticky= range=; " +
			"join c new own= sticky= range=; wait 1s > a:1/sticky/a/3 b:1/sticky/a/0 c:1/sticky/a/0",
		"the store fails":              "join a new; wait 1s > a:1/range/a/1; sync a > store1; failed > a:15; beat a > 27",
		"a join overtakes the store":   "join a new; wait 1s > a:1/range/a/1; sync a > store1; join b new > a:27; stored; beat a > 27",
		"a restart needs no rebalance": pair + "wait 9s; restart; wait 9s; beat a > 0; sync b > b:B; join b > b:1/range/a/0; wait 10s > store0",
		"a static follower returns": static +
			"join c new @y > store2; stored > c:1/range/a/0; sync c @y > c:B; beat b @y > 82; commit b @y > 82; beat a @x > 0",
		"a static leader returns":   static + "join c new @x > store2; stored > c:1/range/a/0; sync c @x > c:A",
		"a static leader skips":     static + "join c new @x skip > store2; stored > c:1/range/c/2/skip; restart; beat c @x > 0",
		"its new id is not stored":  static + "join c new @y > store2; failed > c:15",
		"it returns twice":          static + "join c new @y > store2; join d new @y > c:82 store2; stored; stored > d:1/range/a/0",
		"it returns in a rebalance": static + "join a @x; join c new @x > a:82; join b @y > b:2/range/c/0 c:2/range/c/2",
		"a static member may be slow": static +
			"join b @y range=2; wait 9s; beat a @x > 27; wait 9s; beat a @x > 27; wait 9s; beat a @x > 27; wait 3s > b:2/range/b/2",
		"a static member is removed": static + "leave c @y > 82; leave c new @y > 0; beat a @x > 27",
	} {
		t.Run(name, func(t *testing.T) {
			s := &scene{now: time.Unix(1e9, 0), g: New(time.Time{}, Record{})}
			for i, line := range strings.Split(script, "; ") {
				step, want, _ := strings.Cut(line, " > ")
				if got := s.play(step); got != want {
					t.Fatalf("step %d, %s: got %q, want %q", i, step, got, want)
				}
			}
		})
	}
}

func TestGroupEnforcesLimits(t *testing.T) {
	now := time.Unix(1e9, 0)
	g := New(now, Record{})
	join := func(change func(*Join)) Code {
		j := Join{Type: "t", FreshID: fmt.Sprint(len(g.invited), len(g.members)), Member: Member{SessionMS: 1000, Protocols: []Protocol{{Name: "p"}}}}
		change(&j)
		g.Join(now, 1, j)
		return append(g.Effects().Answers, Answer{})[0].Code
	}
	half := func(j *Join) { j.Protocols[0].Metadata = make([]byte, MetadataBytesMax/2) }
	got := []Code{
		join(func(j *Join) { j.SessionMS = 999 }), join(func(j *Join) { j.SessionMS = 3_600_001 }), join(func(j *Join) { j.Protocols = nil }),
		join(func(j *Join) { j.Instance = strings.Repeat("x", NameBytesMax+1) }), join(half), join(half),
	}
	now = now.Add(gatherStep)
	g.Tick(now)
	g.Effects()
	g.Sync(now, 2, Sync{Identity: Identity{ID: g.leader}, Generation: 1, Assignments: map[string][]byte{g.leader: make([]byte, AssignmentBytesMax+1)}})
	got = append(got, g.Effects().Answers[0].Code)
	for range MembersMax - 2 {
		join(func(j *Join) { j.RequireID = true })
	}
	got = append(got, join(func(j *Join) { j.RequireID = true }), join(func(*Join) {}))
	if want := []Code{InvalidSession, InvalidSession, InconsistentProtocol, InvalidRequest,
		OK, Full, Failed, MemberIDRequired, Full}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestSubscriptionAndAssignmentRoundTrip(t *testing.T) {
	topics, parts := []string{"a", "bc"}, []group.Partition{{Topic: "a", ID: 1}, {Topic: "a", ID: 70000}, {Topic: "bc"}}
	metadata, assignment := EncodeSubscription(topics), EncodeAssignment(parts)
	if diff := cmp.Diff(topics, Subscription(metadata)) + cmp.Diff(parts, Assigned(assignment)); diff != "" {
		t.Error(diff)
	}
	for n := range assignment { // cut, and with huge lengths
		for _, b := range [][]byte{assignment[:n], append(assignment[:n:n], 0x7f, 0xff, 0xff, 0xff), append(assignment[:n:n], 0xff, 0xff, 0xff, 0xff)} {
			if len(Assigned(b)) > len(parts) || len(Subscription(b)) > len(b) {
				t.Errorf("too much in %x", b)
			}
		}
	}
}
