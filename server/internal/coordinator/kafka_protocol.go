package coordinator

import (
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/server/internal/classicgroup"
)

// kafkaProtocol has the requests that both of Kafka's group protocols use.
type kafkaProtocol interface {
	// mayCommitLocked checks the sender of an OffsetCommit.
	mayCommitLocked(now time.Time, r KafkaCommit) classicgroup.Code
	// mayStageLocked checks the sender of a TxnOffsetCommit, which need not name a member.
	mayStageLocked(now time.Time, r KafkaCommit) classicgroup.Code
	// noteCommitLocked notes that a commit was accepted.
	noteCommitLocked(g *Group, now time.Time, member string)
	// leaveLocked removes members. It also returns the change that must be stored before the answer, or 0.
	leaveLocked(now time.Time, all []classicgroup.Identity) (codes []classicgroup.Code, change uint64)
}

// kafkaProtocolLocked returns the protocol that handles such a request now. refusal is OK if Kafka's clients may change
// the group's positions.
func (g *Group) kafkaProtocolLocked(classic *classicMembers) (_ kafkaProtocol, refusal classicgroup.Code) {
	if g.state.HasKafkaMembers() {
		return &g.native.kafka, classicgroup.OK
	}
	return classic, g.admitClassicLocked(classic)
}

// admitClassicLocked returns OK if clients with the classic protocol can use the group now.
func (g *Group) admitClassicLocked(classic *classicMembers) classicgroup.Code {
	switch {
	case g.sharesRecords():
		return classicgroup.InconsistentProtocol
	case g.kinds.otherLocked(classic) != nil:
		return classicgroup.UnknownMember
	}
	return classicgroup.OK
}

func (k *classicMembers) mayCommitLocked(now time.Time, r KafkaCommit) classicgroup.Code {
	return k.state.MayCommit(now, r.Identity, r.Generation)
}

func (k *classicMembers) mayStageLocked(_ time.Time, r KafkaCommit) classicgroup.Code {
	return k.state.MayStage(r.Identity, r.Generation)
}

func (k *classicMembers) noteCommitLocked(g *Group, now time.Time, member string) {
	k.used = true
	g.takeOverLocked(now)
	if k.state.Has(member) && k.saved != nil {
		k.committed[member] = now
	}
}

func (k *classicMembers) leaveLocked(now time.Time, all []classicgroup.Identity) (codes []classicgroup.Code, change uint64) {
	codes = k.state.Leave(now, all)
	k.runLocked()
	return codes, 0
}

func (k *kafkaMembers) mayCommitLocked(_ time.Time, r KafkaCommit) classicgroup.Code {
	return kafkaCode(k.group.state.CheckKafkaCommit(r.ID, group.Generation(r.Generation), r.Positions))
}

func (k *kafkaMembers) mayStageLocked(now time.Time, r KafkaCommit) classicgroup.Code {
	switch {
	case k.group.state.ReadsDeletedTopic(r.ID, r.Positions):
		return classicgroup.StaleEpoch // producers retry after UnknownTopic, but must abort
	case r.Generation < 0 && r.Identity == classicgroup.Identity{}:
		return kafkaCode(k.group.state.CheckKafkaPositions(r.Positions))
	}
	return k.mayCommitLocked(now, r)
}

func (k *kafkaMembers) noteCommitLocked(_ *Group, now time.Time, member string) {
	if s := k.sessions[member]; s != nil {
		s.committed = now
	}
}

func (k *kafkaMembers) leaveLocked(_ time.Time, all []classicgroup.Identity) (codes []classicgroup.Code, change uint64) {
	codes = k.removeLocked(all)
	return codes, k.changes
}
