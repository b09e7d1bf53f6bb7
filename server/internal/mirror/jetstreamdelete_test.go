package mirror

import (
	"cmp"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/offsetrange"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
	"github.com/trunkline-mq/trunkline/server/internal/mirror/mirrortest"
)

func TestFollowDeletionsRemovesExactlyTheDeletedMessages(t *testing.T) {
	type row struct {
		stream        fakeStream // it has the sequences 2, 4 and 5 of 6
		lag           record.Offset
		live, applied int64
		exact         setting.Exactness
		refused       string
		want          offsetrange.List
		isIncomplete  bool
	}
	deleted := offsetrange.List{{From: 2, To: 3}, {From: 5, To: 6}}
	scanned := fakeStream{omitsDeleted: true}
	runInBubbles(t, map[string]row{
		"listed":                       {live: 5, want: deleted},
		"scanned":                      {stream: scanned, want: deleted},
		"applied before":               {applied: 3},
		"one new deletion":             {applied: 2, want: deleted},
		"same count":                   {live: 3},
		"same count in a lagging copy": {live: 3, lag: 1, want: deleted},
		"copy without messages":        {lag: 5},
		"copy cannot have gaps yet":    {exact: setting.ExactStarting, isIncomplete: true},
		"unreadable message":           {stream: fakeStream{omitsDeleted: true, unreadable: 4}, isIncomplete: true},
		"server fails after a list":    {refused: mirroring.StepRemove, isIncomplete: true},
		"server fails after a scan":    {stream: scanned, refused: mirroring.StepRemove, isIncomplete: true},
	}, func(t *testing.T, row row) {
		row.stream.sequences, row.stream.last = offsets{2, 4, 5}, 6
		js, l, server := row.stream.open(t, 6-row.lag)
		server.Tail.Live = row.live
		server.Refused = row.refused
		l.Topic.deletions.applied = row.applied
		l.Topic.Local.Exact = cmp.Or(row.exact, setting.Exact)
		js.Follow(t.Context(), []*Topic{l.Topic})
		mirrortest.Expect(t, "removed", server.Removed, row.want)
		mirrortest.Expect(t, "lacks deletions", l.Topic.LacksDeletions, row.isIncomplete)
	})
}

func TestStreamConfigureMakesCopyExactOnlyForGaps(t *testing.T) {
	type row struct {
		gaps         record.Offset
		id           string
		before, want setting.Exactness
	}
	mirrortest.RunRows(t, map[string]row{
		"no gap":      {0, "copy", "", ""},
		"new copy":    {1, "", "", setting.Exact},
		"first step":  {1, "copy", "", setting.ExactStarting},
		"second step": {0, "copy", setting.ExactStarting, setting.Exact},
		"stays exact": {0, "copy", setting.Exact, setting.Exact},
	}, func(t *testing.T, row row) {
		stream := fakeStream{sequences: offsets{1}, last: 1 + row.gaps}
		_, l, server := stream.open(t, 0)
		l.Topic.Local.ID = row.id
		l.Topic.Local.Exact = row.before
		expectEffect(t, l.Topic.put(t.Context(), l.Topic.Local.State), proceeds)
		mirrortest.Expect(t, "exactness", setting.ParseStream(server.Topic.Stream).Exact, row.want)
	})
}
