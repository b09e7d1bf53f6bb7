package coordinator

import (
	"testing"

	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/deadletter"
)

func TestRedriveReopensEachPermittedRecordOnce(t *testing.T) {
	type row struct {
		change func(*redrive, *deadletter.Letter) // of the letter of offset 1; the group is at offset 3
		want   []fate
		stored string
	}
	type letter = deadletter.Letter
	runRows(t, map[string]row{
		"finished record":         {func(*redrive, *letter) {}, []fate{ownOffset}, "1 2-3"},
		"dry run":                 {func(r *redrive, _ *letter) { r.result.DryRun = true }, []fate{ownOffset}, "3"},
		"unfinished record":       {func(_ *redrive, l *letter) { l.Offset = 3 }, []fate{pendingAnyway}, "3"},
		"deleted record":          {func(_ *redrive, l *letter) { l.Original = deadletter.Deleted }, []fate{ownOffset}, "3"},
		"record of another log":   {func(_ *redrive, l *letter) { l.Original = deadletter.Foreign }, []fate{spareOffset}, "3"},
		"missing partition":       {func(_ *redrive, l *letter) { l.Source.ID = 1 }, []fate{spareOffset}, "3"},
		"topic has changed":       {func(_ *redrive, l *letter) { l.ComparedWith = "0" }, []fate{leftWaiting}, "3"},
		"inherited":               {func(_ *redrive, l *letter) { l.IsInherited = true }, []fate{leftWaiting}, "3"},
		"inherited and permitted": {func(r *redrive, l *letter) { l.IsInherited, r.mayInherit = true, true }, []fate{ownOffset}, "1 2-3"},
		"two letters":             {func(r *redrive, l *letter) { r.scan.Letters = []letter{*l, *l} }, []fate{ownOffset, repeated}, "1 2-3"},
		"two records at one offset": {func(r *redrive, l *letter) {
			r.scan.Letters = []letter{*l, *l}
			r.scan.Letters[1].Record[0]++
		}, []fate{ownOffset, spareOffset}, "1 2-3"},
	}, func(f *fixture, row row) {
		f.apply(createSharing, seekTo(3))
		s := f.group().sender
		s.letters.redriven = deadletter.Ends{{TopicID: "letters", Next: 1}}
		scan := deadletter.Scan{Letters: []letter{{At: group.Copy{TopicID: "letters"}, Source: onlyPartition, Offset: 1, ComparedWith: "1"}}}
		r := redrive{sender: s, scan: &scan, result: new(answer.Redriven), taken: make(map[group.Position]bool)}
		row.change(&r, &scan.Letters[0])
		f.expect("fates", r.planLocked(), row.want)
		f.expect("response", f.await(r.apply), "")
		f.expectStored(row.stored)
		if stored := f.stored(); !r.result.DryRun {
			f.expect("letter waits", stored.Redriven[0].Waiting.Contains(0), row.want[0] == leftWaiting)
			f.expect("letter is in use", len(stored.Copies[onlyPartition]) > 0, row.want[0] != leftWaiting)
		}
	})
}
