package service

import (
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestResumeOffsetMovesBackOnlyToALaterTruncation(t *testing.T) {
	all := answer.Truncations{{Epoch: 2, End: 10}, {Epoch: 4, End: 20}}
	for name, row := range map[string]struct {
		known    record.Epoch
		at, want record.Offset
	}{
		"before the cut": {1, 9, 9}, "after the cut": {0, 11, 10}, "first cut is known": {2, 30, 20}, "all are known": {4, 30, 30}, "new reader": {-1, 30, 30},
	} {
		expect(t, name, resumeOffset(all, row.known, row.at), row.want)
	}
}
