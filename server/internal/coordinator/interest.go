package coordinator

import (
	"context"
	"fmt"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/admin/words"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// An interest stream keeps a message only while a group needs it. So deleting a group, or its offsets, can delete messages.

func anyTopic(string) bool { return true }

// countHeld returns the group's lag in the interest streams among the selected topics, which may be answer.Unknown. It returns
// nil if there is no such stream. isSelected is called with the group locked.
func (g *Group) countHeld(ctx context.Context, isSelected func(topic string) bool) *int64 {
	var lags []answer.PartitionLag
	var logs []*commitlog.Partition
	g.mu.Lock()
	for _, p := range g.reportedLocked() {
		t := g.env.topics.lookup(p.Topic)
		if t != nil && t.Meta.Retention() == catalog.RetentionInterest && !t.Meta.Mirror.IsReadOnly() && isSelected(p.Topic) {
			lag, log := g.partitionLag(p)
			lags = append(lags, lag)
			logs = append(logs, log)
		}
	}
	g.mu.Unlock()
	if len(lags) == 0 {
		return nil
	}
	var held int64
	for i := range lags {
		if lags[i].Lag == answer.Unknown {
			return new(int64(answer.Unknown))
		}
		if _, err := g.countFiltered(ctx, &lags[i], logs[i]); err != nil {
			return new(int64(answer.Unknown))
		}
		held += lags[i].Lag
	}
	return &held
}

// checkNothingHeld returns an error if interest streams among the selected topics may keep records for the group.
func (g *Group) checkNothingHeld(ctx context.Context, isSelected func(topic string) bool, advice string) *errcode.Error {
	if g.countHeld(ctx, isSelected) == nil {
		return nil
	}
	g.env.logs.refreshGroups(ctx, g)
	held := g.countHeld(ctx, isSelected)
	if held == nil || *held == 0 {
		return nil
	}
	what := "has not finished " + words.Records(*held)
	if *held == answer.Unknown {
		what = "may not have finished all records"
	}
	return errcode.New(errcode.BadArgs,
		fmt.Sprintf("group %s %s of an interest stream, which deletes them unless another consumer needs them", g.meta.Name, what), advice)
}

// checkUnforcedDeletion refuses to delete a group that is in use, or that interest streams keep records for.
func (g *Group) checkUnforcedDeletion(ctx context.Context) *errcode.Error {
	loss := g.checkNothingHeld(ctx, anyTopic, "to accept that loss, add force=true")
	if loss == nil {
		return nil
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.isInUseLocked() {
		return g.errActive()
	}
	return loss
}

// checkOffsetsUnneeded refuses to delete the offsets in interest streams that keep records for the group. It leaves out the
// topics that the group still reads, because their offsets cannot be deleted anyway.
func (g *Group) checkOffsetsUnneeded(ctx context.Context, topics ...string) *errcode.Error {
	isDeletable := func(topic string) bool {
		_, isFixed := g.progress.fixedPattern()
		return slices.Contains(topics, topic) && !isFixed && !g.kinds.currentLocked().subscribesLocked(topic)
	}
	return g.checkNothingHeld(ctx, isDeletable, "to accept that loss, first skip them with GROUP SEEK and force=true")
}
