package coordinator

import (
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/classicgroup"
)

// recountLocked counts the memory of the members and their assignments.
func (k *classicMembers) recountLocked() {
	metadata, assignments := k.state.Bytes()
	k.group.room.classic = max(k.group.room.classic, int64(metadata+assignments+ownerBytes*len(k.owners)))
	k.group.recountLocked()
}

// checkJoinFitsLocked returns an error if there is no room for a member's subscription.
func (k *classicMembers) checkJoinFitsLocked(j *classicgroup.Join) *errcode.Error {
	_, assignments := k.state.Bytes()
	return k.checkFitsLocked(k.state.MetadataBytesWith(j) + assignments + ownerBytes*len(k.owners))
}

// checkAssignmentsFitLocked returns an error if there is no room for the assignments of a leader.
func (k *classicMembers) checkAssignmentsFitLocked(all map[string][]byte) *errcode.Error {
	if len(all) == 0 {
		return nil
	}
	bytes, _ := k.state.Bytes()
	for _, assignment := range all {
		bytes += len(assignment)
		if k.state.Head().Type == classicgroup.Consumer {
			bytes += ownerBytes * len(classicgroup.Assigned(assignment))
		}
	}
	return k.checkFitsLocked(bytes)
}

func (k *classicMembers) checkFitsLocked(bytes int) *errcode.Error {
	g := k.group
	growth := int64(bytes) - max(g.room.classic, classicIncludedBytes)
	if growth <= 0 || g.env.groupBytes.Load()+growth <= g.env.limitWithReserve() {
		return nil
	}
	return g.env.errNoRoom("the members of group " + g.meta.Name + " do not fit")
}
