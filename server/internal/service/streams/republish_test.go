package streams

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/live"
)

const republishing = `"republish":{"src":"s.*","dest":"again.$1"}`

func TestUpdateChecksRepublishAndItsPermissions(t *testing.T) {
	f := withStream(t, "", "")
	for _, row := range []struct {
		fields, rules string
		want          int
	}{
		{`"republish":{}`, "", 0},
		{`"republish":{"dest":">"}`, "", codeInvalidConfig},
		{`"republish":{"dest":"again"}`, "", codeInvalidConfig},
		{republishing + `,"metadata":{"trunkline.partitions":"2"}`, "", codeInvalidConfig},
		{republishing, ", produce topic:again.*", denied},
		{republishing, ", consume topic:S, produce topic:again.a", denied},
		{republishing, ", consume topic:S, produce topic:again.*", 0},
	} {
		fault := faultIn(f.s.UpdateStream(t.Context(), f.allow("alter topic:S"+row.rules), streamOf(t, row.fields)))
		expect(t, fmt.Sprint(row), codeOf(fault), row.want)
	}
	err := f.s.broker.AlterTopic(t.Context(), "S", broker.Alteration{Partitions: 2, AcceptReorder: true})
	if !strings.Contains(fmt.Sprint(err), "republish") {
		t.Errorf("adding a partition: got %v", err)
	}
}

type deliverFunc func(*live.Message)

func (f deliverFunc) Deliver(m *live.Message) bool {
	f(m)
	return true
}

// newRepublisher returns a republisher of S that works only when it is called.
func (f fixture) newRepublisher(deliver deliverFunc) *republisher {
	f.s.router.Add(live.NewSub(live.Options{Pattern: "again.>", Subscriber: deliver}))
	p, _ := f.topic().Partition(0)
	r := &republisher{opt: &f.s.role.opt, topic: f.topic(), partition: p}
	r.configure()
	f.Cleanup(r.endBacklog)
	return r
}

// republishAll returns the new messages of S as SEQUENCE<LAST.
func (f fixture) republishAll() func() string {
	var got []string
	r := f.newRepublisher(func(m *live.Message) {
		value := func(name string) string {
			_, rest, _ := strings.Cut(string(m.Header), name+": ")
			return strings.Fields(rest)[0]
		}
		got = append(got, value("Nats-Sequence")+"<"+value("Nats-Last-Sequence"))
	})
	return func() string {
		got = nil
		r.topic = f.topic()
		r.configure()
		if err := r.catchUp(f.Context()); err != nil {
			f.Fatal(err)
		}
		return strings.Join(got, " ")
	}
}

func TestLaggingRepublisherSendsNewMessagesWithTheirPredecessors(t *testing.T) {
	for _, limit := range []string{`"max_msgs":-1`, `"max_msgs_per_subject":1`} {
		f := withStream(t, limit, "ab")
		f.must(faultIn(f.s.UpdateStream(t.Context(), f.local, streamOf(t, limit+","+republishing))))
		f.publish("aabca")
		expect(t, limit, f.republishAll()(), "3<1 4<3 5<2 6<0 7<4")
	}
}

func TestRepublisherCountsMessagesThatWereDeletedFirst(t *testing.T) {
	f := withStream(t, republishing, "aab")
	p, _ := f.topic().Partition(0)
	if _, err := p.Trim(t.Context(), 2); err != nil { // it waits for the republisher in vain
		t.Fatal(err)
	}
	expect(t, "republished", f.republishAll()(), "3<0")
	expect(t, "dropped", p.Republishing().Status().Dropped, 2)
}

func TestRepublishingPausesWhileOwnerLacksPermission(t *testing.T) {
	f := withStream(t, republishing, "")
	f.setOwner("alice")
	p, _ := f.topic().Partition(0)
	republish := f.republishAll()
	for _, row := range []struct{ rules, want, problems string }{
		{"consume topic:S, produce topic:again.*", "1<0", ""},
		{"produce topic:again.*", "", "paused_republishing dropped_republishing"},
		{"consume topic:S", "", "paused_republishing dropped_republishing"},
		{"consume topic:S, produce topic:again.*", "4<3", "dropped_republishing"},
	} {
		f.allow(row.rules)
		f.publish("a")
		expect(t, row.rules, republish(), row.want)
		var problems []string
		for _, problem := range f.s.broker.Health().Own().Problems {
			if strings.HasSuffix(problem.Kind, "republishing") {
				problems = append(problems, problem.Kind)
			}
			if problem.Kind == "paused_republishing" && !strings.HasPrefix(problem.Fix, "update the stream") {
				t.Errorf("the advice %q does not begin with the repair that also works for a removed owner", problem.Fix)
			}
		}
		expect(t, row.rules, strings.Join(problems, " "), row.problems)
	}
	expect(t, "dropped", p.Republishing().Status().Dropped, 2)
}

func TestRepublishDoesNotAllocate(t *testing.T) {
	f := withStream(t, republishing, "a")
	delivered := 0
	r := f.newRepublisher(func(*live.Message) { delivered++ })
	r.beginBacklog(r.partition.Republishing().Backlog())
	r.stored = record.Record{Headers: []record.Header{{Key: []byte("Nats-Subject"), Value: []byte("s.a")}}}
	ctx := context.Background()
	expect(t, "allocations", testing.AllocsPerRun(9, func() { _ = r.republish(ctx, 0) }), 0)
	expect(t, "delivered", delivered, 10)
}
