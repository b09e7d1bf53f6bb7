package coordinator

import (
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/entry"
	"github.com/trunkline-mq/trunkline/server/internal/txn"
)

// A group that has read all records often stands before hidden offsets: markers and aborted records. A log forgets
// which offsets were hidden when it deletes them. So the group notes those that follow its position, and does not count
// them as skipped. Moving the position instead would change what clients have committed.

// noteHiddenLocked extends the hidden offsets that follow a position. It returns their end, or 0 if there are none.
func (ps *positionSet) noteHiddenLocked(p group.StoredPosition) (end record.Offset, isNew bool) {
	key := entry.LogID{TopicID: p.TopicID, ID: p.ID}
	from := p.Next
	if known := ps.hidden[key]; known.From <= from && from < known.To {
		from = known.To
		end = known.To
	}
	log := ps.group.env.openLog(p.Partition, p.TopicID)
	if log == nil || !log.UsesTransactions() || from < 0 {
		return end, false
	}
	next := min(log.Removed().Next(from), log.ReadBound())
	if next <= from || from < log.Log().LogStart() { // deleted offsets look hidden, too
		return end, false
	}
	put(&ps.hidden, key, group.Range{From: p.Next, To: next})
	return next, true
}

// notSkippedLocked returns how many offsets in [from, to) of a partition do not count as skipped: they are noted as hidden,
// or were read in a transaction whose marker has not arrived.
func (ps *positionSet) notSkippedLocked(at group.Partition, from, to record.Offset) int64 {
	if from >= to {
		return 0
	}
	log := ps.logIDLocked(at)
	known := ps.hidden[log]
	n := max(min(to, known.To)-max(from, known.From), 0)
	for _, t := range ps.staged.transactions {
		for _, c := range t.Changes {
			if c.At() == at && c.TopicID == log.TopicID && t.outcome != txn.Aborted {
				n = max(n, min(to, c.Next)-max(from, c.Start))
			}
		}
	}
	return int64(n)
}

func (ps *positionSet) logIDLocked(at group.Partition) entry.LogID {
	return entry.LogID{TopicID: ps.group.state.Stored(at).TopicID, ID: at.ID}
}

// cutHiddenLocked is called when new records get the offsets from end on.
func (ps *positionSet) cutHiddenLocked(at group.Partition, end record.Offset) {
	if key := ps.logIDLocked(at); ps.hidden[key].To > end {
		delete(ps.hidden, key)
	}
}

// trimLocked moves a position up to the start of its log. It returns the offsets that it has passed, and whether the group
// has missed records among them.
func (ps *positionSet) trimLocked(start group.Position) (_ group.Missed, hasMissed bool) {
	state := ps.group.state
	next, _ := state.Next(start.Partition)
	before := state.Skipped(start.Partition)
	ps.group.stepLocked(time.Now(), group.Trim{Position: start, Hidden: ps.notSkippedLocked(start.Partition, next, start.Next)})
	return group.Missed{Partition: start.Partition, Range: group.Range{From: next, To: start.Next}}, state.Skipped(start.Partition) > before
}

// trimRecordsLocked moves the records of a partition up to the start of their log, and reports the missed ones to the members.
func (s *sender) trimRecordsLocked(p *sharedPartition, start record.Offset) {
	if known := s.positions.hidden[p.logID()]; known.From <= p.records.Next() {
		p.records.Pass(min(known.To, start), false)
	}
	from := p.records.Position()
	before := p.records.Skipped()
	p.records.Trim(start)
	if p.records.Skipped() == before {
		return
	}
	if earlier, ok := s.positions.unreported[p.name]; ok {
		from = min(from, earlier.From)
	}
	put(&s.positions.unreported, p.name, group.Range{From: from, To: start})
	s.reportMissedLocked()
}

// reportMissedLocked sends the notices about deleted records to the members that read their partitions. A notice waits
// until its partition has such a member.
func (s *sender) reportMissedLocked() {
	for at, offsets := range s.positions.unreported {
		p := s.parts.byName[at]
		for _, m := range s.consumers {
			if p != nil && m.waitsFor(p) {
				m.Report(s.group.meta.Name, group.Missed{Partition: at, Range: offsets}.Notice())
				delete(s.positions.unreported, at)
			}
		}
	}
}

// storeHidden notes the offsets that were hidden since the groups have stored their positions.
func (r *registry) storeHidden() {
	all := slices.DeleteFunc(r.all(), func(g *Group) bool { return !g.readsTransactions() })
	r.env.logs.refreshGroups(r.env.ctx, all...)
	for _, g := range all {
		g.storeHidden()
	}
}

func (g *Group) readsTransactions() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	for at := range g.state.Partitions() {
		if t := g.env.topics.lookup(at.Topic); t != nil && t.UsesTransactions() {
			return true
		}
	}
	return false
}

func (g *Group) storeHidden() {
	g.mu.Lock()
	defer g.mu.Unlock()
	var save group.Save
	replaced := g.positions.replacedLocked()
	for _, p := range g.state.Positions() {
		if _, mayFail := replaced[p.Partition]; mayFail {
			continue
		}
		if _, isNew := g.positions.noteHiddenLocked(p); !isNew {
			continue
		}
		if shared := g.deliveredLocked(p.Partition, p.TopicID); shared != nil && shared.changed {
			continue // the sender is about to store it
		}
		save.Positions = append(save.Positions, p.Position)
	}
	if len(save.Positions) > 0 {
		g.store(g.entryLocked(save.Positions, false), func(*errcode.Error) {}) // only a count depends on it
	}
}
