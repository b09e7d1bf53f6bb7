package coordinator

import (
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/classicgroup"
)

// thirdKind is a kind of members that the package does not have. They read the topic "orders".
type thirdKind struct {
	memberKind
	members int
}

func (k *thirdKind) statusLocked() memberStatus {
	return memberStatus{protocol: "a third protocol", active: k.members, total: k.members, generation: 7}
}

func (k *thirdKind) subscribesLocked(topic string) bool { return topic == "orders" }

func (k *thirdKind) endLocked(ending) { k.members = 0 }

func TestAFurtherKindOfMembersIsCountedAndExcludesTheOthers(t *testing.T) {
	g := stalledCoordinator(t).groups.newGroup(catalog.Group{Name: "billing", Settings: group.DefaultSettings().Text()})
	g.mu.Lock()
	defer g.mu.Unlock()
	g.kinds = append(g.kinds, &thirdKind{members: 2})
	if s := g.summaryLocked(); s.Members != 2 || s.Generation != 7 {
		t.Errorf("the summary is %+v", s)
	}
	if !g.mayReadLocked("orders") {
		t.Error("the topic of the members is not protected from trims")
	}
	if err := g.admitLocked(""); err == nil || !strings.Contains(err.What, "2 members that use a third protocol") {
		t.Errorf("JOIN gets %v", err)
	}
	if g.admitClassicLocked(g.classicLocked()) == classicgroup.OK {
		t.Error("Kafka's classic members may join")
	}
	g.kinds.endLocked(ending{cause: positionsMoved})
	if g.admitLocked("") != nil || g.admitClassicLocked(g.classicLocked()) != classicgroup.OK {
		t.Error("a kind without members excludes the others")
	}
}

func TestIsQueueNeedsMoreThanTheName(t *testing.T) {
	type row struct {
		before func(*fixture)
		want   bool
	}
	runRows(t, map[string]row{
		"only the name":       {func(f *fixture) { f.create("", "") }, false},
		"shared records":      {func(f *fixture) { f.create("share=records", "") }, true},
		"acknowledgements":    {func(f *fixture) { f.create(ordered, "") }, true},
		"offset in the topic": {commitAt(1), true},
	}, func(f *fixture, row row) {
		f.apply(row.before)
		got, fault := f.c.IsQueue(f.Context(), groupName)
		f.must(fault)
		f.expect("is a queue", got, row.want)
	})
}
