package coordinator

import (
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// A full disk can reject the entry with the start positions but accept the shorter entry that Confirm writes, so a
// successful Confirm is not enough.
func TestSubscriptionIsRefusedWhileItsStartIsNotStored(t *testing.T) {
	for _, failure := range []*errcode.Error{nil, errcode.New(errcode.StorageFull, "the disk is full", "")} {
		g := stalledCoordinator(t).groups.newGroup(catalog.Group{Name: "jobs:workers", Settings: group.QueueSettings().Text()})
		m := g.sender.addLocked(nil)
		g.native.members, g.positions.unstored, m.confirming = map[string]Member{m.memberID: m}, failure != nil, true
		fault := m.confirmStart(t.Context())
		g.mu.Lock()
		g.deleted = true // no tick follows
		if refused := fault != nil && fault.Code.Retriable(); refused != (failure != nil) ||
			refused != (len(g.native.members) == 0) || refused != m.Finished() {
			t.Errorf("after %v: %v, with %d members", failure, fault, len(g.native.members))
		}
		g.mu.Unlock()
	}
}
