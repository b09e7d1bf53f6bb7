package coordinator

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/classicgroup"
)

// KafkaCommit is an OffsetCommit whose positions are in topics that exist.
type KafkaCommit struct {
	classicgroup.Identity
	Generation int32                  // negative: the client is no member
	Positions  []group.StoredPosition // a negative offset removes the position
}

// PartialCommitError is the cause of the error of a commit that has stored all positions except those for which there is no memory.
type PartialCommitError struct{ Refused map[group.Partition]bool }

func (*PartialCommitError) Error() string { return ErrNoRoom.Error() }

// Unwrap returns ErrNoRoom.
func (*PartialCommitError) Unwrap() error { return ErrNoRoom }

// CommitKafka sets positions, and creates the group if necessary. They are stored on return.
func (c *Coordinator) CommitKafka(ctx context.Context, name string, r KafkaCommit) (code classicgroup.Code, _ *errcode.Error) {
	g, err := c.openKafka(ctx, name, r.Generation < 0)
	if err != nil {
		return code, err
	}
	stored := make(chan *errcode.Error, 1)
	var refused []group.StoredPosition
	err = g.withClassic(func(k *classicMembers, now time.Time) {
		for _, p := range r.Positions {
			g.correctBeforeCommitLocked(p.Partition)
		}
		code = g.mayCommitLocked(k, now, &r)
		if code != classicgroup.OK {
			return
		}
		g.noteKafkaCommitLocked(k, now, r.ID)
		r.Positions, refused = g.admitPositionsLocked(r.Positions)
		g.putLocked(r.ID, r.Positions, stored)
		g.recountLocked()
	})
	if err != nil || code != classicgroup.OK {
		return code, err
	}
	if err := awaitStored(ctx, stored); err != nil || len(refused) == 0 {
		return code, err
	}
	partial := new(PartialCommitError)
	for _, p := range refused {
		put(&partial.Refused, p.Partition, true)
	}
	fault := g.errPositionsRefused()
	return code, errcode.Wrap(fault.Code, partial, fault.What, fault.Hint)
}

// mayCommitLocked checks the sender of an OffsetCommit.
func (g *Group) mayCommitLocked(k *classicMembers, now time.Time, r *KafkaCommit) classicgroup.Code {
	if g.state.ReadsDeletedTopic(r.ID, r.Positions) {
		return classicgroup.UnknownTopic // after StaleEpoch, Java's client would retry instead of releasing the topic
	}
	protocol, refusal := g.kafkaProtocolLocked(k)
	if refusal != classicgroup.OK {
		return refusal
	}
	return protocol.mayCommitLocked(now, *r)
}

// mayStageLocked checks the sender of a TxnOffsetCommit.
func (g *Group) mayStageLocked(k *classicMembers, now time.Time, r *KafkaCommit) classicgroup.Code {
	protocol, refusal := g.kafkaProtocolLocked(k)
	return cmp.Or(refusal, protocol.mayStageLocked(now, *r))
}

// CheckKafkaMember checks the member that an OffsetFetch names. Only groups with the consumer protocol do that.
func (c *Coordinator) CheckKafkaMember(ctx context.Context, name, member string, epoch int32) (classicgroup.Code, *errcode.Error) {
	if err := c.Wait(ctx); err != nil {
		return classicgroup.OK, err
	}
	g := c.groups.get(name)
	if g == nil {
		return classicgroup.OK, nil
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.native.kafka.isConsumerType {
		return classicgroup.OK, nil
	}
	return kafkaCode(g.state.CheckKafkaFetch(member, group.Generation(epoch))), nil
}

func (g *Group) noteKafkaCommitLocked(k *classicMembers, now time.Time, member string) {
	protocol, _ := g.kafkaProtocolLocked(k)
	protocol.noteCommitLocked(g, now, member)
}

func awaitStored(ctx context.Context, stored <-chan *errcode.Error) *errcode.Error {
	select {
	case err := <-stored:
		return err
	case <-ctx.Done():
		return errUnconfirmed
	}
}

// putLocked sets or removes positions, and sends the outcome to a channel with room. member may be empty.
func (g *Group) putLocked(member string, all []group.StoredPosition, stored chan<- *errcode.Error) {
	fault := g.checkFrozenLocked()
	for i := 0; i < len(all) && fault == nil; i++ {
		fault = g.env.checkLocalReader(all[i].Topic)
	}
	if fault != nil {
		stored <- fault
		return
	}
	var save group.Save
	for _, p := range all {
		save.Positions = append(save.Positions, p.Position)
		g.correctLocked(p.Partition, p.TopicID)
	}
	change := g.positions.newCommitLocked(nil, save.Positions)
	change.kafkaMember = member
	for _, p := range all {
		p.Order = g.state.Order()
		g.setPositionLocked(p)
	}
	done := g.positions.trackLocked(change, func(err *errcode.Error) { stored <- err })
	if !slices.ContainsFunc(all, func(p group.StoredPosition) bool { return p.Next < 0 }) {
		g.saveLocked(save, done)
		return
	}
	g.positions.changed = true
	g.snapshotLocked(done)
	g.scheduleLocked(0) // it may expire now
}

// DeleteKafkaPositions handles OffsetDelete. It returns the topics whose positions stay because members subscribe to
// them.
func (c *Coordinator) DeleteKafkaPositions(ctx context.Context, name string,
	all []group.Partition) (kept map[string]bool, code classicgroup.Code, _ *errcode.Error) {
	g, err := c.groups.find(ctx, name)
	if err == nil {
		topics := make([]string, len(all))
		for i, p := range all {
			topics[i] = p.Topic
		}
		err = g.checkOffsetsUnneeded(ctx, slices.Compact(topics)...)
	}
	if err == nil {
		err = c.env.readersChange(ctx, nil, g.topicsRead()...)
	}
	if err != nil {
		return nil, code, err
	}
	kept = make(map[string]bool)
	stored := make(chan *errcode.Error, 1)
	err = g.withClassic(func(k *classicMembers, now time.Time) {
		hasUnknownTopics := k.state.Members() > 0 && k.state.Head().Type != classicgroup.Consumer
		if _, refusal := g.kafkaProtocolLocked(k); refusal != classicgroup.OK || hasUnknownTopics {
			code = classicgroup.NotEmpty
			return
		}
		k.used = true
		g.takeOverLocked(now)
		var removed []group.StoredPosition
		for _, p := range all {
			if _, ok := kept[p.Topic]; !ok {
				kept[p.Topic] = g.kinds.currentLocked().subscribesLocked(p.Topic)
			}
			if !kept[p.Topic] {
				removed = append(removed, group.StoredPosition{Position: group.Position{Partition: p, Next: -1}})
			}
		}
		g.putLocked("", removed, stored)
	})
	if err != nil || code != classicgroup.OK {
		return nil, code, err
	}
	return kept, code, awaitStored(ctx, stored)
}
