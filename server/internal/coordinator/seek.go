package coordinator

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/entry"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
)

// Seek moves positions of a group and returns the old and new ones. It is stored when Seek returns. Relative
// positions refer to nowMS. A move forward keeps the records after the new position finished, unless r.Repeat says otherwise.
func (c *Coordinator) Seek(ctx context.Context, r request.Seek, nowMS int64) (answer.Moves, *errcode.Error) {
	return c.seek(ctx, r, nowMS, seekMoves)
}

// seekKind says what a seek does besides setting positions.
type seekKind uint8

const (
	seekMoves    seekKind = iota
	seekRestarts          // the deliveries are numbered from 1 again
)

func (c *Coordinator) seek(ctx context.Context, r request.Seek, nowMS int64, kind seekKind) (answer.Moves, *errcode.Error) {
	if kind != seekMoves {
		r.Repeat = request.RepeatAlways
	}
	name := r.Name
	moves := answer.Moves{Group: name, DryRun: r.DryRun, Moves: []answer.Move{}}
	g, fault := c.groups.find(ctx, name)
	if fault != nil {
		return moves, fault
	}
	if !r.DryRun {
		done, fault := g.admitAlteration()
		if fault != nil {
			return moves, fault
		}
		defer done()
	}
	wanted, fault := c.seekTargets(ctx, g, r, nowMS)
	if fault != nil {
		return moves, fault
	}
	preview := g.seekPreview(wanted)
	expected, deletions, _ := strings.Cut(r.Expect, request.PreviewCountMark)
	if r.Expect != "" && expected != preview {
		return moves, errcode.New(errcode.ExpectationFailed, "the preview was about another group or topic of the same name, or another filter",
			"nothing was changed; check a new preview")
	}
	plans, fault := g.planSeek(ctx, wanted, r, kind)
	if fault != nil {
		return moves, fault
	}
	for i := range plans {
		moves.Moves = append(moves.Moves, plans[i].Move)
	}
	if fault := checkPreviewedDeletions(plans, deletions); fault != nil {
		return moves, fault
	}
	if r.DryRun {
		moves.Preview = fmt.Sprint(preview, request.PreviewCountMark, countDeletions(plans))
		return moves, nil
	}
	if fault := checkDeletion(plans); fault != nil && !r.Force {
		return moves, fault
	}
	g.mu.Lock()
	if g.kinds.statusLocked().total > 0 && !r.Force {
		fault = g.errActive()
	} else {
		fault = g.checkPositionsFitLocked(wanted)
	}
	if fault == nil {
		fault = g.unlockToStoreAheadLocked(plans)
	}
	if fault != nil {
		g.mu.Unlock()
		return moves, fault
	}
	effects := g.applySeekLocked(plans)
	if kind == seekRestarts && g.sender != nil {
		g.sender.replies.delivered = 0
		g.sender.counts.deliveredAt = time.Time{}
		g.sender.counts.ackedAt = time.Time{}
		g.sender.saveLocked(nil)
	}
	stored := make(chan *errcode.Error, 1)
	for _, e := range effects {
		if s, ok := e.(group.Save); ok {
			g.saveLocked(s, func(err *errcode.Error) { stored <- err })
			continue
		}
		g.runLocked([]group.Effect{e})
	}
	g.mu.Unlock()
	fault = <-stored
	if fault != nil {
		return moves, errcode.Wrap(errcode.StorageUnknown, fault, "the offsets were reset, but a restart may undo that: "+fault.What, "try again")
	}
	c.env.log.Info("offsets of a consumer group were reset", "group", name, "partitions", len(plans))
	return moves, nil
}

// seekTargets returns the positions that a request names, if the group may have them.
func (c *Coordinator) seekTargets(ctx context.Context, g *Group, r request.Seek, nowMS int64) ([]group.StoredPosition, *errcode.Error) {
	ids := make(map[string]string)
	to, fault := c.resolve(ctx, r, nowMS, ids)
	if fault != nil {
		return nil, fault
	}
	to, fault = g.checkSeek(to, r.From != "")
	if fault != nil {
		return nil, fault
	}
	all := make([]group.StoredPosition, len(to))
	for i, p := range to {
		if fault := c.env.checkLocalReader(p.Topic); fault != nil {
			return nil, fault
		}
		all[i] = group.StoredPosition{Position: p, TopicID: ids[p.Topic]}
	}
	return all, nil
}

// applySeekLocked moves the positions, and returns the effects that the caller must run.
func (g *Group) applySeekLocked(plans []seekPlan) []group.Effect {
	seek := group.Seek{TopicIDs: make(map[string]string), Force: true}
	left := make([]partitionProgress, len(plans))
	for i := range plans {
		plan := &plans[i]
		before, _ := g.progressLocked(plan) // members may have finished more records since the plan was made
		left[i] = before.after(plan)
		seek.Positions = append(seek.Positions, group.Position{Partition: plan.partition(), Next: left[i].next()})
		seek.TopicIDs[plan.Topic] = plan.topicID
	}
	effects, _ := g.state.Step(time.Now(), seek) // cannot fail
	for _, p := range seek.Positions {
		g.positions.forgetEarlierTermLocked(p.Partition)
	}
	g.kinds.endLocked(ending{cause: positionsMoved})
	g.delivery.seekLocked(seek.Positions)
	for i, at := range seek.Positions {
		done := left[i].finished.From(at.Next)
		if p := g.progress.recordsLocked(at.Partition); p != nil && len(done)+len(left[i].copies) > 0 {
			g.sender.renewLocked(p, at.Next, done, nil)
			p.records.SetCopies(left[i].copies)
		}
	}
	return effects
}

// unlockToStoreAheadLocked stores the positions of a seek before they take effect, because deliveries cannot be taken back. It
// unlocks the group meanwhile. So other entries may follow, and the caller stores the positions again.
func (g *Group) unlockToStoreAheadLocked(plans []seekPlan) *errcode.Error {
	var e entry.Entry
	for i := range plans {
		plan := &plans[i]
		before, _ := g.progressLocked(plan)
		left := before.after(plan)
		p := group.Position{Partition: plan.partition(), Next: left.next()}
		one := g.delivered.entryLocked(group.StoredPosition{Position: p, TopicID: plan.topicID, Order: g.state.Order()})
		one.Reset = true
		one.Done = entry.AppendRanges(nil, left.finished.From(p.Next), p.Next)
		one.Copies = entry.CopiesOf(left.copies)
		if shared := g.progress.recordsLocked(p.Partition); shared != nil {
			one.Moves = shared.moves + 1
		}
		e.Positions = append(e.Positions, one)
	}
	stored := make(chan *errcode.Error, 1)
	g.store(e, func(err *errcode.Error) { stored <- err })
	g.mu.Unlock()
	defer g.mu.Lock()
	return <-stored
}

// seekLocked makes the deliveries continue at new positions.
func (s *sender) seekLocked(to []group.Position) {
	for _, at := range to {
		delete(s.delays, entry.LogID{TopicID: s.group.state.Stored(at.Partition).TopicID, ID: at.ID})
		s.group.dispatch.seekLocked(s, at.Partition)
	}
}

// checkSeek returns an error if a partition has two positions, or if a queue group does not read its topic. With copied
// positions it leaves out the topics that the group does not read.
func (g *Group) checkSeek(to []group.Position, copied bool) ([]group.Position, *errcode.Error) {
	pattern, isFixed := g.progress.fixedPattern()
	seen := make(map[group.Partition]bool, len(to))
	var all []group.Position
	for _, p := range to {
		reads := !isFixed || address.Match(pattern, p.Topic)
		switch {
		case seen[p.Partition]:
			return nil, errcode.New(errcode.BadArgs, fmt.Sprintf("%s/%d has two positions", p.Topic, p.ID), "name one position for each partition")
		case !reads && !copied:
			return nil, errcode.New(errcode.BadArgs, fmt.Sprintf("group %s does not read topic %s", g.meta.Name, p.Topic), "its members read "+pattern)
		case reads:
			all = append(all, p)
		}
		seen[p.Partition] = true
	}
	return all, nil
}

// resolve returns the new positions, and the ids of their topics.
func (c *Coordinator) resolve(ctx context.Context, r request.Seek, nowMS int64, ids map[string]string) ([]group.Position, *errcode.Error) {
	var to []group.Position
	if r.From != "" {
		other, err := c.env.partition.PositionsOf(ctx, r.From)
		if err != nil {
			return nil, err
		}
		for _, p := range other {
			to = append(to, p.Position)
			ids[p.Topic] = p.TopicID
		}
		return to, nil
	}
	for i := range r.To {
		addr := &r.To[i]
		t := c.env.topics.lookup(string(addr.Topic))
		if t == nil {
			return nil, errcode.New(errcode.UnknownTopic, fmt.Sprintf("topic %.64s does not exist", addr.Topic), "TOPIC LIST shows the topics")
		}
		ids[t.Meta.Name] = t.Meta.ID
		first := addr.Partition
		last := addr.Partition
		if addr.Partition == partition.None {
			first = 0
			last = partition.ID(t.Meta.Partitions - 1)
		}
		for id := first; id <= last; id++ {
			p, err := c.env.logs.open(t, id)
			if err != nil {
				return nil, err
			}
			next, err := cursor.Seek(ctx, p, addr.Position, address.Earliest, nowMS)
			if err != nil {
				return nil, err
			}
			to = append(to, group.Position{Partition: group.Partition{Topic: t.Meta.Name, ID: id}, Next: next})
		}
	}
	return to, nil
}

// Positions returns the positions of a group in a topic, or in all topics if topic is empty.
func (c *Coordinator) Positions(ctx context.Context, name, topic string) (answer.Positions, *errcode.Error) {
	all := answer.Positions{Group: name, Partitions: []answer.PartitionPosition{}}
	stored, err := c.StoredPositions(ctx, name)
	for _, p := range stored {
		if topic == "" || p.Topic == topic {
			all.Partitions = append(all.Partitions, answer.PartitionPosition{Topic: p.Topic, Partition: p.ID, Offset: p.Next})
		}
	}
	return all, err
}

// PositionsToCopy works like CorrectedPositions, but fails if a position cannot be compared with its log. The group that
// gets the positions does not compare them again.
func (c *Coordinator) PositionsToCopy(ctx context.Context, name string) ([]group.StoredPosition, *errcode.Error) {
	g, fault := c.findWithOpenLogs(ctx, name)
	if fault != nil {
		return nil, fault
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	all := g.withoutPendingAcksLocked(g.correctedLocked())
	for i, p := range all {
		exists := hasPartition(c.env.topics.lookup(p.Topic), p.TopicID, p.ID)
		if !exists || !g.positions.restored[p.Partition] {
			continue
		}
		end, certain := record.Offset(0), false
		if log := c.env.openLog(p.Partition, p.TopicID); log != nil {
			end, certain = c.env.logs.endBefore(log)
		}
		if p.Next > end && !certain {
			what := fmt.Sprintf("the committed offset of group %s cannot be checked, because %s/%d is offline", name, p.Topic, p.ID)
			return nil, errcode.New(errcode.StorageUnavailable, what, "try again")
		}
		all[i].Next = min(p.Next, end)
	}
	return all, nil
}

// StoredPositions returns all positions of a group.
func (c *Coordinator) StoredPositions(ctx context.Context, name string) ([]group.StoredPosition, *errcode.Error) {
	g, err := c.groups.find(ctx, name)
	if err != nil {
		return nil, err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.withoutPendingAcksLocked(g.currentLocked()), nil
}

// CorrectedPositions works like StoredPositions, but first moves those back whose records were lost.
func (c *Coordinator) CorrectedPositions(ctx context.Context, name string) ([]group.StoredPosition, *errcode.Error) {
	g, err := c.findWithOpenLogs(ctx, name)
	if err != nil {
		return nil, err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.withoutPendingAcksLocked(g.correctedLocked()), nil
}

// findWithOpenLogs returns a group. If it has positions of an earlier term, their logs are opened first.
func (c *Coordinator) findWithOpenLogs(ctx context.Context, name string) (*Group, *errcode.Error) {
	g, err := c.groups.find(ctx, name)
	if err != nil {
		return nil, err
	}
	g.mu.Lock()
	isUnchecked := len(g.positions.restored) > 0
	g.mu.Unlock()
	if isUnchecked {
		c.env.logs.refreshGroups(ctx, g)
	}
	return g, nil
}
