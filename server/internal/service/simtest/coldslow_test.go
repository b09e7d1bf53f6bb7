package simtest

import (
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/groupreader"
	"github.com/trunkline-mq/trunkline/server/internal/log/subjectindex"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

func TestColdGroupKeepsItsSearchDuringSlowDownloads(t *testing.T) {
	const objects = 6
	runCold(t, "partitions=1 replicas=1 subjects=s.>", func(t *testing.T, c coldCluster) {
		b := c.leader()
		js, _ := streamAt(t, b)
		for range objects {
			fillSubject(t, b, 1)
			scenario.Publish(t, js, "s.rare", "a")
			c.evict()
		}
		c.delayDownloads(tier.TurnTime * 3 / 2)
		indexes := subjectindex.NewSet(b.Files(), "/indexes", slog.New(slog.DiscardHandler))
		filter := groupreader.NewFilter(&group.RecordSettings{Filter: "s.rare"}, nil, false, indexes)
		ctx := tier.WithPatience(t.Context(), tier.TurnTime)
		var from groupreader.Reader
		defer from.Release()
		searches := make(map[*subjectindex.Reader]bool) // each reads the indexes of all later objects
		var at record.Offset
		for left := int64(objects); left > 0; {
			err := from.Read(ctx, c.partitionAt(b), at, filter)
			if errors.Is(err, tier.ErrPending) {
				<-time.After(tier.TurnTime)
				continue
			}
			left--
			if err != nil || from.Offset != at+1000 || from.Pending != left {
				t.Fatalf("from %d: offset %d, %d pending, %v", at, from.Offset, from.Pending, err)
			}
			searches[from.Selected] = true
			at = from.Offset + 1
		}
		if len(searches) != 1 {
			t.Errorf("the history was counted %d times", len(searches))
		}
	})
}
