package coordinator

import (
	"context"
	"fmt"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/words"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// An interest stream keeps a message only while a group needs it. So deleting a group, or its offsets, can delete messages.

// countHeld returns the number of unfinished records that the group has in the interest streams among some topics.
func (g *Group) countHeld(ctx context.Context, topics []string) (held int64, _ *errcode.Error) {
	streams := slices.DeleteFunc(slices.Clone(topics), func(name string) bool {
		t := g.env.topics.lookup(name)
		return t == nil || t.Meta.Retention() != catalog.RetentionInterest
	})
	if len(streams) == 0 {
		return 0, nil
	}
	lag, fault := g.lag(ctx)
	for _, p := range lag.Partitions {
		switch {
		case !slices.Contains(streams, p.Topic):
		case p.Error != "":
			fault = errcode.New(errcode.StorageUnavailable, fmt.Sprintf("%s/%d is offline, and may have records that only group %s needs",
				p.Topic, p.Partition, g.meta.Name), "try again")
		case p.Lag != answer.Unknown:
			held += p.Lag
		}
	}
	return held, fault
}

// checkNothingHeld refuses to forget the group's offsets in some topics if that could delete records.
func (g *Group) checkNothingHeld(ctx context.Context, topics []string, advice string) *errcode.Error {
	held, fault := g.countHeld(ctx, topics)
	if held == 0 {
		return fault
	}
	what := fmt.Sprintf("group %s has not finished %s of an interest stream, which deletes them unless another consumer needs them",
		g.meta.Name, words.Records(held))
	return errcode.New(errcode.BadArgs, what, advice)
}

const (
	adviceForceDeletion = "to accept that loss, add force=true"
	adviceSkipFirst     = "to accept that loss, first skip them with GROUP SEEK and force=true"
)
