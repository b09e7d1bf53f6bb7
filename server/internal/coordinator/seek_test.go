package coordinator

import (
	"fmt"
	"slices"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

func (f *fixture) seek(r request.Seek, to ...record.Offset) *errcode.Error {
	r.Name = groupName
	for _, next := range to {
		r.To = append(r.To, address.Address{Topic: []byte("t"), Partition: partition.None, Position: address.Position{Kind: address.Offset, N: int64(next)}})
	}
	_, fault := f.c.Seek(f.Context(), r, 0)
	return fault
}

func seekTo(next record.Offset) func(*fixture) {
	return func(f *fixture) { f.must(f.seek(request.Seek{Force: true}, next)) }
}

func TestSeekMovesOnlyIfItIsAllowedAndStored(t *testing.T) {
	type row struct {
		before func(*fixture)
		seek   request.Seek
		also   offsets
		code   errcode.Code
		want   record.Offset
	}
	runRows(t, map[string]row{
		"idle group":          {want: 1},
		"dry run":             {seek: request.Seek{DryRun: true}, want: 3},
		"member":              {before: addMember, code: errcode.GroupActive, want: 3},
		"member that is away": {before: func(f *fixture) { f.join().Disconnect() }, code: errcode.GroupActive, want: 3},
		"forced":              {before: addMember, seek: request.Seek{Force: true}, want: 1},
		"two positions":       {also: offsets{2}, code: errcode.BadArgs, want: 3},
		"full disk":           {before: fillDisk, code: errcode.StorageFull, want: 3},
	}, func(f *fixture, row row) {
		f.apply(commitAt(3), row.before)
		f.expect("response", codeOf(f.seek(row.seek, append(row.also, 1)...)), row.code)
		f.expect("committed", f.committed(), offsets{row.want})
		f.expectStored(fmt.Sprint(row.want))
	})
}

func TestCheckSeekKeepsQueueOutOfOtherTopics(t *testing.T) {
	runRows(t, map[string]bool{"named": false, "copied": true}, func(f *fixture, isCopied bool) {
		f.create(sharing, "")
		kept, fault := f.group().checkSeek([]group.Position{{Partition: group.Partition{Topic: "other"}}}, isCopied)
		f.expect("positions", len(kept), 0)
		f.expect("accepted", fault == nil, isCopied)
	})
}

// finishAllBut makes a queue group finish the records of t, except for some.
func finishAllBut(unfinished ...int) func(*fixture) {
	return func(f *fixture) {
		createSharing(f)
		r := f.subscribe()
		for i := range r.got {
			if !slices.Contains(unfinished, i) {
				f.ack(r, i)
			}
		}
		r.consumer.Leave()
		f.settle()
	}
}

func (f *fixture) preview(r request.Seek, to record.Offset) answer.Moves {
	r.Name = groupName
	r.DryRun = true
	r.To = []address.Address{{Topic: []byte("t"), Position: address.Position{Kind: address.Offset, N: int64(to)}}}
	moves, fault := f.c.Seek(f.Context(), r, 0)
	f.must(fault)
	return moves
}

func TestSeekDeliversWhatItsPreviewHasCounted(t *testing.T) {
	type row struct {
		to             record.Offset
		repeat         request.Repeat
		skips, repeats int64
		stored         string
		delivered      offsets
	}
	runRows(t, map[string]row{
		"forward":              {to: 2, skips: 1, stored: "3 4-5", delivered: offsets{3}},
		"to the end":           {to: 5, skips: 2, stored: "5"},
		"no change":            {to: 1, stored: "1 2-3 4-5", delivered: offsets{1, 3}},
		"backward":             {to: 0, repeats: 3, stored: "0", delivered: offsets{0, 1, 2, 3, 4}},
		"forward with repeats": {to: 2, repeat: request.RepeatAlways, skips: 1, repeats: 2, stored: "2", delivered: offsets{2, 3, 4}},
		"passed meanwhile":     {to: 0, repeat: request.RepeatNever, stored: "1 2-3 4-5", delivered: offsets{1, 3}},
	}, func(f *fixture, row row) {
		f.apply(finishAllBut(1, 3))
		r := request.Seek{Repeat: row.repeat}
		m := f.preview(r, row.to).Moves[0]
		f.expect("skips, repeats and deletes", []int64{m.Skips, m.Repeats, m.Deletes}, []int64{row.skips, row.repeats, 0})
		f.must(f.seek(r, row.to))
		f.expectStored(row.stored)
		f.restart()
		f.must(f.seek(request.Seek{Repeat: request.RepeatNever}, 0)) // before the log is compared with the restored progress
		f.expect("delivered", f.subscribe().got, row.delivered)
	})
}

func TestSeekPreviewCountsOnlyRecordsOfTheGroup(t *testing.T) {
	type row struct {
		settings string
		before   func(*fixture)
		skips    int64
	}
	runRows(t, map[string]row{
		"all":      {skips: 5},
		"filtered": {settings: "filter=t.odd", skips: 2},
		"trimmed":  {before: trimTo(4), skips: 1},
	}, func(f *fixture, row row) {
		f.create(sharing+row.settings, "")
		f.apply(seekTo(0), row.before)
		f.expect("skips", f.preview(request.Seek{}, 5).Moves[0].Skips, row.skips)
	})
}

func TestSeekThatDeletesJobsNeedsForce(t *testing.T) {
	type row struct {
		to    record.Offset
		force bool
		code  errcode.Code
		want  string
	}
	runRows(t, map[string]row{
		"skips a job": {to: 2, code: errcode.BadArgs, want: "1 2-5"},
		"forced":      {to: 2, force: true, want: "5"},
		"skips none":  {to: 1, want: "1 2-5"},
	}, func(f *fixture, row row) {
		f.apply(finishAllBut(1), makeWorkQueue)
		f.expect("response", codeOf(f.seek(request.Seek{Force: row.force}, row.to)), row.code)
		f.expectStored(row.want)
	})
}

func TestSeekAppliesOnlyToThePreviewedGroupAndTopic(t *testing.T) {
	type row struct {
		change func(*fixture)
		code   errcode.Code
	}
	recreateGroup := func(f *fixture) {
		f.must(f.c.Delete(f.Context(), groupName, true))
		createSharing(f)
	}
	runRows(t, map[string]row{
		"unchanged":  {},
		"new topic":  {recreateTopic, errcode.ExpectationFailed},
		"new group":  {recreateGroup, errcode.ExpectationFailed},
		"new filter": {alterTo("filter=t.odd"), errcode.ExpectationFailed},
	}, func(f *fixture, row row) {
		f.apply(createSharing)
		preview := f.preview(request.Seek{}, 2).Preview
		f.apply(row.change)
		f.expect("response", codeOf(f.seek(request.Seek{Expect: preview}, 2)), row.code)
	})
}

func TestSeekDeletesNoMoreJobsThanItsPreviewHasCounted(t *testing.T) {
	type row struct {
		to   record.Offset
		code errcode.Code
	}
	runRows(t, map[string]row{
		"fewer":   {to: 1},
		"as many": {to: 2},
		"more":    {to: 4, code: errcode.ExpectationFailed},
	}, func(f *fixture, row row) {
		f.apply(finishAllBut(1, 3), makeWorkQueue)
		preview := f.preview(request.Seek{}, 2).Preview
		f.expect("response", codeOf(f.seek(request.Seek{Expect: preview, Force: true}, row.to)), row.code)
	})
}
