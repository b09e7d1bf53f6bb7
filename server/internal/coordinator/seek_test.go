package coordinator

import (
	"fmt"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/internal/request"
	"github.com/trunkline-mq/trunkline/protocol/address"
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
