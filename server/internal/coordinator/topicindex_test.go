package coordinator

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// addPlainGroups gives a coordinator groups whose ids are their names. No tick runs.
func addPlainGroups(t *testing.T, c *Coordinator, names ...string) {
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	c.env.ctx = ended
	var all []catalog.Group
	for _, name := range names {
		all = append(all, catalog.Group{Name: name, ID: name, Settings: group.DefaultSettings().Text()})
	}
	c.groups.replace(all, nil, nil)
	c.env.stateLog.Serve()
}

func storePosition(g *Group, topic string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	at := group.Position{Partition: group.Partition{Topic: topic}, Next: 1}
	g.state.Put(group.StoredPosition{Position: at, TopicID: topic})
	g.saveLocked(group.Save{Positions: []group.Position{at}}, func(*errcode.Error) {})
}

func TestTopicChangeConcernsOnlyTheGroupsThatUseTheTopic(t *testing.T) {
	c := stalledCoordinator(t)
	addPlainGroups(t, c, "g", "idle")
	g := c.groups.get("g")
	check := func(topic string, want ...*Group) {
		t.Helper()
		if got := c.groups.concernedBy(topic); !slices.Equal(got, want) {
			t.Errorf("%s concerns %d groups, want %d", topic, len(got), len(want))
		}
	}
	check("orders")
	storePosition(g, "orders")
	check("refunds.eu")
	g.native.addLocked("m", unusedMember{}, new(session), []string{"refunds.*"})
	check("refunds.eu", g)
	check("orders", g)
	for i := range indexedTopicsMax {
		storePosition(g, fmt.Sprint("t", i))
	}
	check("t0", g)
	check("t1", g)
	c.groups.remove(g)
	storePosition(g, "orders")
	check("orders")
}

func TestExpelVisitsOnlyGroupsWithMembers(t *testing.T) {
	c := stalledCoordinator(t)
	addPlainGroups(t, c, "used", "left", "idle")
	c.groups.get("left").classicLocked()
	r := request.Join{Group: "used", Patterns: []string{"orders"}, Session: request.SessionDefault}
	from := Joiner{Refusal: func(bool) *errcode.Error { return nil }}
	m, _, err := c.Join(t.Context(), r, from, unusedMember{})
	if err != nil {
		t.Fatal(err)
	}
	c.Expel(func(string, string, bool) bool { return false })
	if got := slices.Collect(c.groups.joined.all); !slices.Equal(got, []*Group{m.group}) {
		t.Errorf("the next call visits %d groups", len(got))
	}
}
