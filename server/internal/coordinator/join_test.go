package coordinator

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/internal/request"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/entry"
)

// unusedMember is a client that gets no calls.
type unusedMember struct{ Member }

func TestFirstJoinOfATermKeepsTheTopicsOfMembersThatAreAway(t *testing.T) {
	c := stalledCoordinator(t)
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	c.env.ctx = ended // no tick runs
	meta := catalog.Group{Name: "billing", ID: "1", Settings: group.DefaultSettings().Text()}
	away := group.StoredMember{ID: "away", Patterns: []string{"refunds"}, Session: time.Hour}
	c.groups.replace([]catalog.Group{meta}, nil, nil)
	g := c.groups.get(meta.Name)
	stored := &entry.State{Membership: entry.Membership{Members: []group.StoredMember{away}}}
	g.state.Restore(time.Now(), 1, nil, stored.Members)
	g.topics.restoreLocked(stored)
	c.env.stateLog.Serve()

	r := request.Join{Group: meta.Name, Patterns: []string{"orders"}, Session: request.SessionDefault}
	from := Joiner{Refusal: func(bool) *errcode.Error { return nil }}
	m, _, err := c.Join(t.Context(), r, from, unusedMember{})
	if err != nil {
		t.Fatal(err)
	}
	if got := m.group.topics.patternsLocked(); !slices.Equal(got, []string{"orders", "refunds"}) {
		t.Errorf("the group reads %v", got)
	}
}
