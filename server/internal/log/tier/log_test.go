package tier

import (
	"fmt"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/objects"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
)

func TestStepAppliesEachLimitToItsOwnTier(t *testing.T) {
	for name, row := range map[string]struct {
		prepare          step
		retention, local logdir.Retention
		offsets          string
		problem          error
	}{
		"no limits":                   {unchanged, noLimit, noLimit, "0 0 6", nil},
		"local limit":                 {unchanged, noLimit, oneMinute, "0 6 6", nil},
		"retention":                   {unchanged, oneMinute, noLimit, "6 6 6", nil},
		"attached":                    {func(f *fixture) { f.reopen(Identity{IsAttached: true}) }, oneMinute, oneMinute, "0 0 0", nil},
		"later leader":                {electLaterLeader, oneMinute, oneMinute, "0 0 0", manifest.ErrStale},
		"local limit in a full store": {fillStore, noLimit, oneMinute, "0 0 0", objects.ErrFull},
		"retention in a full store":   {fillStore, oneMinute, noLimit, "6 6 0", objects.ErrFull},
	} {
		runRow(t, name, func(f *fixture) {
			f.wait(time.Hour)
			f.store.Write(TokenKey("us"), []byte("token"))
			row.prepare(f)
			set := &Settings{Retention: row.retention, Local: row.local}
			more, err := f.log.Step(f.Context(), set)
			f.must(err)
			equal(f, "more work after the first step", more, true)
			_, err = f.log.Step(f.Context(), set)
			f.wantError(err, row.problem)
			f.wantError(f.log.Problem(), row.problem)
			equal(f, "is stuck", f.log.IsStuck(), row.problem != nil)
			equal(f, "start, local start and uploaded end", fmt.Sprint(f.log.Start(), f.files.LogStart(), f.stored().End), row.offsets)
		})
	}
}

func TestHasBacklogNeedsWholeDecidedSegment(t *testing.T) {
	for name, row := range map[string]struct {
		decided record.Offset
		want    bool
	}{
		"part of the segment": {3, false},
		"whole segment":       {4, true},
	} {
		runRow(t, name, func(f *fixture) {
			f.decided = 2
			f.upload()
			f.decided = row.decided
			equal(f, "has a backlog", f.log.HasBacklog(), row.want)
		})
	}
}
