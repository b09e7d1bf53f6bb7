package coordinator

import (
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/entry"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// positionSet tracks how far the positions in a group's state machine can be trusted: whether they are stored, and
// whether their logs have lost records. The group's lock guards it.
type positionSet struct {
	group *groupCore

	storing  int       // start positions that are being stored: members get no partitions meanwhile
	unstored bool      // start positions could not be stored
	commits  []*commit // on their way to the state log, in their order; limited like its queue

	restored  map[group.Partition]bool          // positions of an earlier term, which may be after the end of a log that has lost records
	ends      map[group.Partition]record.Offset // of logs in memory, in that term
	epochs    map[entry.LogID]record.Epoch      // leader epochs of the positions, see epochLocked
	truncated map[group.Partition]bool          // their owners must return to the committed offsets, see reassignLocked
	hidden    map[entry.LogID]group.Range       // see noteHiddenLocked
	staged    *pendingSet

	wasMirrored    bool         // at the last check for inactivity
	followed       int64        // number of changes by a mirror in this term
	followedStored atomic.Int64 // the last of them that is stored

	changed         bool // positions have moved since the last checkpoint
	checkpointParts int  // keys of that checkpoint in the metadata store

	unreported map[group.Partition]group.Range // deleted records that the group has missed while it had no member
}

// restoreLocked notes which positions of an earlier term must be compared with their logs.
func (ps *positionSet) restoreLocked(s *entry.State) {
	ps.restored = make(map[group.Partition]bool)
	ps.ends = s.Ends
	ps.hidden = s.Hidden
	if ps.group.env.broker.InCluster() {
		ps.epochs = s.Epochs
	}
	// On a single server, only this comparison shows that a repair or a recovery has shortened a log.
	checksAll := !ps.group.env.broker.InCluster() && ps.group.progress.staysWithinLogs(s)
	for _, p := range s.Positions {
		if checksAll || ps.mayLoseRecords(p.Partition) {
			ps.restored[p.Partition] = true
		}
	}
}

// mayLoseRecords reports whether a log can be shorter than in an earlier term. A takeover continues a lost tiered log
// after its uploaded records.
func (ps *positionSet) mayLoseRecords(at group.Partition) bool {
	t := ps.group.env.topics.lookup(at.Topic)
	return t == nil || t.Set.Replicas > 1 || t.Set.Sync != setting.SyncBatch || t.Set.Tier.IsOn || ps.ends[at] > 0
}

// forgetEarlierTermLocked undoes restoreLocked for a partition that gets a new position.
func (ps *positionSet) forgetEarlierTermLocked(at group.Partition) {
	delete(ps.restored, at)
	delete(ps.ends, at)
}

func (ps *positionSet) isStartStoredLocked() bool { return ps.storing == 0 && !ps.unstored }

// holdLocked keeps partitions from being assigned until a change is stored. The caller passes the result to the
// state log.
func (ps *positionSet) holdLocked() func(*errcode.Error) {
	ps.storing++
	return func(err *errcode.Error) {
		time.AfterFunc(0, func() { // the state log must not wait for the group
			ps.group.mu.Lock()
			ps.storing--
			if err != nil {
				ps.unstored = true
				ps.group.scheduleLocked(storeRetry)
			}
			ps.group.mu.Unlock()
			if err == nil {
				ps.group.effects.tick()
			}
		})
	}
}

// entryLocked returns the stored form of a position. isFollowed means that the position accounts for all truncations of
// its log.
func (ps *positionSet) entryLocked(p group.StoredPosition, isFollowed bool) entry.Position {
	e := entry.Position{Place: entry.Place{Topic: p.Topic, Partition: p.ID}, TopicID: p.TopicID, Next: p.Next, Skipped: p.Skipped, Note: p.Note, Order: p.Order}
	if t := ps.group.env.topics.lookup(p.Topic); t != nil && int(p.ID) < len(t.Meta.Epochs) {
		if t.UsesTransactions() {
			e.Hidden, _ = ps.noteHiddenLocked(p)
		}
		e.Epoch = ps.epochLocked(t, p.Partition, isFollowed)
		if t.Meta.Store() != catalog.DefaultStore {
			if log, _ := ps.group.env.logs.peek(t, p.ID); log != nil && log.InMemory() {
				e.End = log.HighWatermark()
			}
		}
	}
	return e
}

// checkRestoredLocked moves a position of an earlier term back that is after the end of its log. That happens when a
// machine fails before the last records are synced, and after an unclean election. It returns false if the log must be
// refreshed first.
func (ps *positionSet) checkRestoredLocked(at group.Partition, log *commitlog.Partition) bool {
	ps.group.progress.followTruncationLocked(at)
	end, certain := ps.group.env.logs.endBefore(log)
	if next, _ := ps.group.state.Next(at); next > end && !certain {
		return false
	}
	delete(ps.restored, at)
	ps.moveBackLocked(at, end)
	stored := ps.group.state.Stored(at)
	start := log.Log().Stats().LogStart
	if unused := ps.unusedOffsets(at, log, stored.Next); unused > 0 {
		ps.group.state.Advance(at, start, stored.Skipped+int64(start-stored.Next)-unused)
		save := group.Save{Positions: []group.Position{{Partition: at, Next: start}}}
		ps.group.effects.runLocked([]group.Effect{save})
	}
	return true
}

// moveBackLocked lowers a position to end, because the records from there on were lost.
func (ps *positionSet) moveBackLocked(at group.Partition, end record.Offset) {
	ps.cutHiddenLocked(at, end)
	if next, _ := ps.group.state.Next(at); next > end {
		ps.group.env.log.Warn("consumer group continues at an earlier offset, because records at the end of the log were lost", "group", ps.group.meta.Name,
			"partition", fmt.Sprintf("%s/%d", at.Topic, at.ID), "from", int64(next), "to", int64(end))
		ps.group.stepLocked(time.Now(), group.Truncate{Position: group.Position{Partition: at, Next: end}})
		ps.noteTruncatedLocked(at)
	}
}

// offsetJump is fewer offsets than a topic in memory usually leaves out after its server was killed. After a regular
// stop it leaves out none.
const offsetJump = 1 << 20

// unusedOffsets returns how many offsets between a position and the start of its log were never used, because the log
// is in memory and the server was killed.
func (ps *positionSet) unusedOffsets(at group.Partition, log *commitlog.Partition, next record.Offset) int64 {
	if unused := int64(log.Log().Stats().LogStart - max(next, ps.ends[at])); log.InMemory() && unused >= offsetJump {
		return unused
	}
	return 0
}

// resumeLocked corrects a position whose records were lost, when its log is open.
func (g *Group) resumeLocked(at group.Partition, log *commitlog.Partition) {
	g.progress.followTruncationLocked(at)
	if g.positions.restored[at] {
		g.progress.resumeLocked(at, log)
	}
}

// correctLocked works like resumeLocked for a log that may not be open.
func (g *Group) correctLocked(at group.Partition, topicID string) {
	g.progress.followTruncationLocked(at)
	if log := g.env.openLog(at, topicID); log != nil {
		g.resumeLocked(at, log)
	}
}

// setPositionLocked sets or removes a position, and counts the deleted records that it passes.
func (g *Group) setPositionLocked(p group.StoredPosition) {
	if log := g.env.openLog(p.Partition, p.TopicID); log != nil {
		start := log.Log().Stats().LogStart
		old := g.state.Stored(p.Partition)
		if old.Next < start && start <= p.Next {
			p.Skipped = int64(start-old.Next) - g.positions.notSkippedLocked(p.Partition, old.Next, start)
		}
	}
	delete(g.positions.restored, p.Partition)
	g.state.Put(p)
}

// correctedLocked works like confirmedLocked, but first moves the positions back whose records were lost.
func (g *Group) correctedLocked() []group.StoredPosition {
	for _, p := range g.state.Positions() {
		if log := g.env.openLog(p.Partition, p.TopicID); log != nil {
			g.resumeLocked(p.Partition, log)
		}
	}
	return g.currentLocked()
}

// currentLocked works like confirmedLocked, without the positions in deleted topics whose names are in use again. The
// group drops these in the background, also after a restart.
func (g *Group) currentLocked() []group.StoredPosition {
	return slices.DeleteFunc(g.positions.confirmedLocked(), func(p group.StoredPosition) bool {
		t := g.env.topics.lookup(p.Topic)
		return t != nil && p.TopicID != "" && t.Meta.ID != p.TopicID
	})
}

// aboveLogStartLocked moves positions up whose records were deleted before the group read them, and reports
// these records to the member that gets the positions.
func (g *Group) aboveLogStartLocked(m Member, positions []group.Position) []group.Position {
	for i, p := range positions {
		t := g.env.topics.lookup(p.Topic)
		if t == nil || int32(p.ID) >= t.Meta.Partitions {
			continue
		}
		part, _ := g.env.logs.peek(t, p.ID)
		if part == nil {
			continue
		}
		g.resumeLocked(p.Partition, part)
		if next, ok := g.state.Next(p.Partition); ok {
			positions[i].Next = next
			delete(g.positions.truncated, p.Partition)
		}
		if start := part.Log().Stats().LogStart; positions[i].Next < start {
			positions[i].Next = start
			missed, hasMissed := g.positions.trimLocked(positions[i])
			if hasMissed {
				m.Report(g.meta.Name, missed.Notice())
			}
		}
	}
	return positions
}

// startsLocked returns where a member begins in the partitions that it gets.
func (g *Group) startsLocked(m Member, positions []group.Position) []group.StoredPosition {
	starts := make([]group.StoredPosition, len(positions))
	for i, p := range g.aboveLogStartLocked(m, positions) {
		starts[i] = g.state.Stored(p.Partition)
		starts[i].Next = p.Next
	}
	return starts
}
