package coordinator

import (
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/admin/words"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/groupreader"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// seekPlan is what a seek does in one partition.
type seekPlan struct {
	answer.Move
	topicID       string
	keepsFinished bool                 // no finished record is delivered again
	log           *commitlog.Partition // nil if it is offline, or not needed
}

func (p *seekPlan) partition() group.Partition {
	return group.Partition{Topic: p.Topic, ID: p.Partition}
}

// partitionProgress is what a group has finished in a partition.
type partitionProgress struct {
	finished group.Ranges                 // includes all offsets below the committed offset
	copies   map[record.Offset]group.Copy // the redriven records that are not finished
}

// next returns the committed offset.
func (p partitionProgress) next() record.Offset { return p.finished.Skip(0) }

// after returns the progress that a seek leaves.
func (p partitionProgress) after(plan *seekPlan) partitionProgress {
	var left partitionProgress
	if plan.keepsFinished {
		left.finished = slices.Clone(p.finished)
	}
	left.finished = left.finished.Add(group.Range{To: plan.To})
	left.copies = maps.Clone(p.copies)
	maps.DeleteFunc(left.copies, func(off record.Offset, _ group.Copy) bool { return off < plan.To || group.IsSpare(off) })
	return left
}

// progressLocked returns a copy of the progress in a partition, including the acknowledgements that are not stored yet.
// It returns false if the group has no position there.
func (g *Group) progressLocked(plan *seekPlan) (progress partitionProgress, ok bool) {
	at := plan.partition()
	g.progress.followTruncationLocked(at)
	if !g.state.HasPosition(at, plan.topicID) {
		return progress, false
	}
	if plan.log != nil {
		g.resumeLocked(at, plan.log)
	}
	next, _ := g.state.Next(at)
	p := g.progress.recordsLocked(at)
	if p == nil || p.topicID != plan.topicID {
		progress.finished = progress.finished.Add(group.Range{To: next})
		return progress, true
	}
	progress.finished = slices.Clone(p.records.DoneAbove()).Add(group.Range{To: p.records.Position()})
	progress.copies = maps.Clone(p.records.Copies())
	progress.finished = progress.finished.Without(group.Ranges{{From: g.trustedEndLocked(p), To: math.MaxInt64}})
	return progress, true
}

// trustedEndLocked returns the offset from which the progress of a partition may refer to records that its log has lost.
func (g *Group) trustedEndLocked(p *sharedPartition) record.Offset {
	isUnchecked := g.positions.restored[p.name]
	switch {
	case isUnchecked && p.log == nil:
		return p.records.Position()
	case isUnchecked:
		return p.log.ReadBound()
	case p.log != nil:
		if end, isCut := p.log.TruncatedSince(p.truncations); isCut {
			return end
		}
	}
	return math.MaxInt64
}

// planSeek returns the moves to new positions. A dry run counts their effects. Other seeks count only the deletions.
func (g *Group) planSeek(ctx context.Context, to []group.StoredPosition, r request.Seek, kind seekKind) ([]seekPlan, *errcode.Error) {
	plans := make([]seekPlan, len(to))
	for i, p := range to {
		plan := &plans[i]
		plan.Move = answer.Move{Topic: p.Topic, Partition: p.ID, From: answer.Unknown, To: p.Next}
		plan.topicID = p.TopicID
		t := g.env.topics.lookup(p.Topic)
		usesLog := kind == seekMoves && hasPartition(t, p.TopicID, p.ID)
		counts := usesLog && (r.DryRun || t.Meta.IsQueue())
		if usesLog {
			var fault *errcode.Error
			plan.log, fault = g.env.logs.open(t, p.ID)
			if fault != nil && counts {
				return nil, fault
			}
		}
		var filter *groupreader.Filter
		g.mu.Lock()
		before, hasPosition := g.progressLocked(plan)
		if g.delivered.statusLocked().isFiltered {
			filter = new(g.sender.filter)
		}
		g.mu.Unlock()
		if hasPosition {
			plan.From = before.next()
		}
		plan.keepsFinished = r.Repeat.KeepsFinished(plan.From, plan.To)
		if plan.keepsFinished {
			plan.To = max(plan.To, plan.From)
		}
		if counts {
			plan.countEffect(ctx, t, before, filter)
		}
		if !r.DryRun {
			plan.Skips, plan.Repeats = 0, 0
		}
	}
	return plans, nil
}

// countEffect counts the records that the move skips, repeats and deletes.
func (p *seekPlan) countEffect(ctx context.Context, t *broker.Topic, before partitionProgress, filter *groupreader.Filter) {
	after := before.after(p)
	p.AtMost = t.Set.IsCompacted() && !t.Set.IsExact()
	p.Skips = p.countRecords(ctx, after.finished.Without(before.finished), filter)
	p.Repeats = p.countRecords(ctx, before.finished.Without(after.finished), filter)
	for off := range before.copies {
		_, isKept := after.copies[off]
		lacksOriginal := before.finished.Contains(off) || group.IsSpare(off) || off < p.log.Log().LogStart()
		if lacksOriginal && !isKept {
			p.Skips++
		}
	}
	if t.Meta.IsQueue() {
		p.Deletes = p.Skips
	}
}

// countRecords returns how many records the log has at some offsets. With a filter, it counts only the selected ones.
func (p *seekPlan) countRecords(ctx context.Context, offsets group.Ranges, filter *groupreader.Filter) (total int64) {
	for _, r := range offsets {
		from := max(r.From, p.log.Log().LogStart())
		to := min(r.To, p.log.ReadBound())
		if from >= to {
			continue
		}
		n := p.log.Removed().Live(from, to)
		if filter != nil && n > 0 {
			later, errLater := filter.Count(ctx, p.log, to) // first, so that a concurrent publish cannot lower the difference
			all, errAll := filter.Count(ctx, p.log, from)
			if errLater == nil && errAll == nil {
				n = min(n, max(all-later, 0))
			} else {
				p.AtMost = true
			}
		}
		total += n
	}
	return total
}

func countDeletions(plans []seekPlan) (n int64) {
	for i := range plans {
		n += plans[i].Deletes
	}
	return n
}

// checkPreviewedDeletions refuses moves that delete more records than a dry run has counted. An empty count allows any number.
func checkPreviewedDeletions(plans []seekPlan, count string) *errcode.Error {
	n := countDeletions(plans)
	previewed, _ := strconv.ParseInt(count, 10, 64) // another text allows no deletion
	if count == "" || n <= previewed {
		return nil
	}
	return errcode.New(errcode.ExpectationFailed, fmt.Sprintf("the seek would delete %s, but its preview has counted %d", words.Records(n), previewed),
		"nothing was changed; check a new preview, or name its offsets")
}

// checkDeletion refuses moves that delete records.
func checkDeletion(plans []seekPlan) *errcode.Error {
	n := countDeletions(plans)
	if n == 0 {
		return nil
	}
	return errcode.New(errcode.BadArgs, fmt.Sprintf("the seek skips %s of a queue, which deletes them unless another consumer needs them", words.Records(n)),
		"to accept that loss, add force=true")
}

// seekPreview returns a text that identifies the group, its filter and the topics of a seek, in whatever order they are named.
func (g *Group) seekPreview(to []group.StoredPosition) string {
	ids := []string{g.meta.ID}
	for _, p := range to {
		ids = append(ids, p.TopicID)
	}
	slices.Sort(ids)
	return previewDigest(slices.Compact(ids), g.patterns())
}

// previewDigest returns a short hash of what a dry run has shown.
func previewDigest(shown ...any) string {
	sum := sha256.Sum256(fmt.Appendln(nil, shown...))
	return fmt.Sprintf("%x", sum[:8])
}
