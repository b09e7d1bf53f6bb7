package coordinator

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/internal/system/iolock"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/classicgroup"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/entry"
)

// kafkaMembers is the part of nativeMembers for Kafka's consumer protocol. The members themselves are in the group's
// state machine. The group's lock guards it.
type kafkaMembers struct {
	group    *groupCore
	topics   *topicSet
	sessions map[string]*kafkaSession // one for each member
	bytes    int                      // of all sessions

	isConsumerType bool // see entry.Entry
	used           bool // see memberStatus

	selection Selection    // with which Group.reselect has last run; guarded by selecting
	selecting iolock.Mutex // held during Group.reselect, without the group's lock

	changes   uint64       // counts the requests that have changed a member
	stored    uint64       // the changes up to this one are durable
	storing   iolock.Mutex // held while the members are stored, without the group's lock
	nextStore time.Time    // see storePause
}

// kafkaSession is the state of a member that lasts for one term.
type kafkaSession struct {
	change            uint64    // the member's last one
	selection         Selection // from which its topics result; zero: unknown
	joined, committed time.Time // zero if that was not in this term
	renewed           time.Time // by its last heartbeat, or by the beginning of the term
	bytes             int       // see memberBytes
	borrowed          int       // from the budget; less than bytes if the member was loaded without room
}

func (k *kafkaMembers) restoreLocked(s *entry.State) {
	k.isConsumerType = s.IsConsumerType
	for _, m := range s.Members {
		if m.Kafka != nil {
			session := &kafkaSession{renewed: time.Now(), bytes: memberBytes(m.ID, &m.Kafka.KafkaProfile, m.Patterns)}
			k.bytes += session.bytes
			put(&k.sessions, m.ID, session)
		}
	}
}

// memberBytes estimates the stored bytes of a member without its partitions. JSON may write one byte of a text as six.
func memberBytes(id string, p *group.KafkaProfile, topics []string) int {
	const escaped, fixed, perName = 6, 400, 16
	n := fixed + escaped*(len(id)+len(p.Instance)+len(p.Client)+len(p.Rack)+len(p.Regex))
	for _, names := range [][]string{p.Names, topics} {
		for _, name := range names {
			n += perName + len(name)
		}
	}
	return n
}

// resizeLocked counts a member's bytes against the limit of the group and the budget. Only growth can fail.
func (k *kafkaMembers) resizeLocked(s *kafkaSession, bytes int) *errcode.Error {
	memory := k.group.env.broker.Budget()
	switch {
	case bytes > s.bytes && k.bytes+bytes-s.bytes > classicgroup.MetadataBytesMax:
		what := fmt.Sprintf("the subscriptions in group %s would have more than %d bytes", k.group.meta.Name, classicgroup.MetadataBytesMax)
		return errcode.New(errcode.LimitExceeded, what, "use fewer members or topics")
	case bytes == s.borrowed:
	case bytes < s.borrowed:
		memory.Repay(s.borrowed - bytes)
		s.borrowed = bytes
	case memory.Borrow(bytes - s.borrowed):
		s.borrowed = bytes
	case bytes > s.bytes:
		return errcode.New(errcode.StorageUnavailable, "the server has no memory for the subscription", "try again, or raise limits.pending_total")
	}
	k.bytes += bytes - s.bytes
	s.bytes = bytes
	return nil
}

// sweepLocked drops the sessions of the members that the state machine has removed.
func (k *kafkaMembers) sweepLocked() {
	for id, s := range k.sessions {
		if _, ok := k.group.state.Kafka(id); ok {
			continue
		}
		_ = k.resizeLocked(s, 0)
		delete(k.sessions, id)
		k.group.env.log.Info("a Kafka member of a consumer group has left or timed out", "group", k.group.meta.Name, "member", id)
		k.group.idleFrom = time.Now()
		k.topics.stale = true
		k.group.scheduleLocked(0)
	}
}

// releaseLocked returns the memory of all members to the budget, when the group or the term has ended.
func (k *kafkaMembers) releaseLocked() {
	for _, s := range k.sessions {
		_ = k.resizeLocked(s, 0)
	}
}

func (k *kafkaMembers) endLocked(e ending) {
	switch e.cause {
	case groupDeleted, termEnded: // after a term, the members continue at the next coordinator
		k.releaseLocked()
	case rightsChanged, groupFollows:
		var refused []classicgroup.Identity
		for id := range k.sessions {
			if e.refused(k.group.state.UserOf(id)) {
				refused = append(refused, classicgroup.Identity{ID: id})
			}
		}
		k.removeLocked(refused)
	case positionsMoved: // the state machine has fenced the owners
	}
}

// removeLocked removes members, and returns an outcome for each. A static member can be named by its instance alone.
func (k *kafkaMembers) removeLocked(all []classicgroup.Identity) (codes []classicgroup.Code) {
	state := k.group.state
	before := state.Members()
	for _, who := range all {
		id := cmp.Or(who.ID, state.MemberOfInstance(who.Instance))
		_, err := state.Step(time.Now(), group.Heartbeat{Member: id, Epoch: group.LeaveEpoch, Profile: group.KafkaProfile{Instance: who.Instance}})
		codes = append(codes, kafkaCode(err))
	}
	if state.Members() < before {
		k.changes++
		k.sweepLocked()
		k.group.effects.runLocked([]group.Effect{group.Save{Members: true}})
	}
	return codes
}

// kafkaCode returns the outcome for the state machine's check of a member.
func kafkaCode(err error) classicgroup.Code {
	switch {
	case err == nil:
		return classicgroup.OK
	case errors.Is(err, group.ErrStale):
		return classicgroup.StaleEpoch
	case errors.Is(err, group.ErrFencedInstance):
		return classicgroup.FencedInstance
	}
	return classicgroup.UnknownMember
}
