package coordinator

import (
	"context"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/entry"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// progress is how a group tracks what it has finished: offsetProgress or recordProgress. See Group.chooseProgress.
type progress interface {
	positionRules
	progressAdmin
	// fixedPattern returns the pattern that all members read. It returns false if each member chooses its topics.
	fixedPattern() (pattern string, ok bool)
	// restoreLocked takes the progress of an earlier term, after the state machine has got the positions.
	restoreLocked(positions []group.StoredPosition, from *entry.State)
	// resumeLocked compares a restored position with its log, which may have lost records.
	resumeLocked(at group.Partition, log *commitlog.Partition)
	// recordsLocked returns a partition whose single records are part of the progress, or nil.
	recordsLocked(at group.Partition) *sharedPartition
}

// positionRules is the part of progress that decides where positions begin, and when they are compared with their logs.
type positionRules interface {
	// staysWithinLogs reports whether a restored position after the end of its log proves that the log has lost records.
	staysWithinLogs(from *entry.State) bool
	// followTruncationLocked moves a position back after a truncation. Call it before the position is used or changed.
	followTruncationLocked(at group.Partition)
	// hasAllOldTopicsLocked reports whether each topic without a position was created after the group had started.
	hasAllOldTopicsLocked() bool
	// checkRestoredLocked compares a restored position with its log before a member gets the partition. It returns false
	// if the log must be opened or refreshed first.
	checkRestoredLocked(t *broker.Topic, at group.Partition) bool
	// needsRefreshLocked reports whether the known end of a log is too old to start there.
	needsRefreshLocked(topic string, log *commitlog.Partition) bool
}

// progressAdmin is the part of progress that serves administrative requests.
type progressAdmin interface {
	// isAssignedLocked reports whether no partition waits for its owner.
	isAssignedLocked() bool
	// lagMembersLocked returns the members for the answer to GROUP LAG, or nil if its partitions name their owners.
	lagMembersLocked(members *nativeMembers) []answer.MemberInfo
	// exportLocked adds the acknowledgements of a partition to its position in a backup.
	exportLocked(p *sharedPartition, e entry.Position) entry.Position
	// importLocked takes the progress of a backup, whose members have read patterns.
	importLocked(positions []group.StoredPosition, from *entry.State, patterns []string)
	// reserveLetters waits until no dead letters are being stored or read, and keeps others out until release is called.
	reserveLetters(ctx context.Context) (release func(), _ error)
	// prepareFilter precedes a change of the group's filter. Call resume afterwards, also after an error.
	prepareFilter(ctx context.Context, patterns []string) (resume func(), _ *errcode.Error)
	// storeRedriven precedes the deletion of the group, so that a new group of its name does not redrive finished letters.
	storeRedriven(ctx context.Context) error
}

// offsetProgress is the progress for share=partitions: one committed offset for each partition.
type offsetProgress struct{ topics *topicSet }

func (op offsetProgress) restoreLocked(_ []group.StoredPosition, from *entry.State) {
	if from.Lost > 0 || len(from.Delays) > 0 { // the group has had queue subscriptions
		s := op.topics.group.effects.ensureSenderLocked()
		s.counts.lost = from.Lost
		s.delays = from.Delays
	}
	if len(from.Topics) > 0 {
		op.topics.restorePatternsLocked(from.Topics)
	}
}

func (op offsetProgress) resumeLocked(at group.Partition, log *commitlog.Partition) {
	op.topics.positions.checkRestoredLocked(at, log)
}

func (offsetProgress) recordsLocked(group.Partition) *sharedPartition { return nil }

func (offsetProgress) exportLocked(p *sharedPartition, e entry.Position) entry.Position {
	next, _ := p.reportedLocked()
	e.Next = min(e.Next, next)
	return e
}

func (op offsetProgress) importLocked(_ []group.StoredPosition, _ *entry.State, patterns []string) {
	if len(op.topics.patterns) == 0 && len(patterns) > 0 {
		op.topics.patterns = map[string][]string{"": patterns}
	}
}

func (offsetProgress) prepareFilter(context.Context, []string) (resume func(), _ *errcode.Error) {
	return func() {}, nil
}

func (offsetProgress) storeRedriven(context.Context) error { return nil }

func (offsetProgress) fixedPattern() (pattern string, ok bool) { return "", false }

// Kafka's clients, which store no patterns, may commit beyond the end. They check the leader epoch themselves.
func (offsetProgress) staysWithinLogs(from *entry.State) bool { return len(from.Topics) > 0 }

func (offsetProgress) hasAllOldTopicsLocked() bool { return false }

func (op offsetProgress) checkRestoredLocked(t *broker.Topic, at group.Partition) bool {
	log, err := op.topics.group.env.logs.peek(t, at.ID)
	if log == nil {
		return err != nil // the group does not wait for an offline partition
	}
	return op.topics.positions.checkRestoredLocked(at, log) || op.topics.fresh[at.Topic]
}

func (op offsetProgress) needsRefreshLocked(topic string, log *commitlog.Partition) bool {
	return log.NeedsRefresh() && !op.topics.fresh[topic]
}

func (op offsetProgress) isAssignedLocked() bool { return op.topics.group.state.Settled() }

func (offsetProgress) lagMembersLocked(*nativeMembers) []answer.MemberInfo { return nil }

func (offsetProgress) reserveLetters(context.Context) (release func(), _ error) {
	return func() {}, nil
}

// recordProgress is the progress for share=records. It also has the state of each record after the committed offset.
type recordProgress struct{ sender *sender }

func (rp recordProgress) restoreLocked(positions []group.StoredPosition, from *entry.State) {
	rp.sender.migrateRunsLocked(from)
	rp.sender.restore(positions, from)
	if len(from.Topics) == 0 {
		return
	}
	topics := rp.sender.topics
	topics.areAwaited = rp.sender.group.meta.Transient && len(positions) == 0
	if _, isFixed := rp.fixedPattern(); !isFixed || topics.areAwaited {
		topics.restorePatternsLocked(from.Topics)
	}
}

func (rp recordProgress) resumeLocked(at group.Partition, log *commitlog.Partition) {
	if p := rp.recordsLocked(at); p != nil && p.log == nil {
		rp.sender.openLocked(p, log)
	}
}

func (rp recordProgress) recordsLocked(at group.Partition) *sharedPartition {
	return rp.sender.partitionLocked(at)
}

func (recordProgress) exportLocked(p *sharedPartition, e entry.Position) entry.Position {
	next, done := p.reportedLocked()
	e.Next = next
	e.Done = entry.AppendRanges(nil, done, next)
	e.Copies = entry.CopiesOf(p.reportedCopiesLocked())
	e.Tried = entry.RetriesOf(p.records.Retries())
	e.Runs = p.exportedRunsLocked()
	e.Moves = p.moves
	return e
}

func (rp recordProgress) fixedPattern() (pattern string, ok bool) {
	pattern, _, ok = strings.Cut(rp.sender.group.meta.Name, ":")
	return pattern, ok
}

func (recordProgress) staysWithinLogs(*entry.State) bool { return true }

// The sender follows truncations itself, because it must also correct the state of single records.
func (recordProgress) followTruncationLocked(group.Partition) {}

// If all members have the same pattern, a new member adds no topics.
func (rp recordProgress) hasAllOldTopicsLocked() bool {
	_, isFixed := rp.fixedPattern()
	return isFixed && rp.sender.group.state.HasBegun()
}

// The sender compares the position when it opens the log.
func (recordProgress) checkRestoredLocked(*broker.Topic, group.Partition) bool { return true }

// Subscribe or ShareHeartbeat has refreshed the log.
func (recordProgress) needsRefreshLocked(string, *commitlog.Partition) bool { return false }

func (recordProgress) isAssignedLocked() bool { return true }

func (recordProgress) lagMembersLocked(members *nativeMembers) []answer.MemberInfo {
	return members.listLocked()
}
