package service

import (
	"cmp"
	"fmt"
	"math"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestCheckEpochRefusesEveryEpochButTheLeaders(t *testing.T) {
	for known, want := range map[record.Epoch]error{AnyEpoch: nil, 0: ErrOldEpoch, 2: ErrOldEpoch, 3: nil, 4: ErrNewEpoch} {
		expect(t, fmt.Sprint("epoch ", known), cmp.Or(checkEpoch(known, 3), new(errcode.Error)).Err, want)
	}
	f := withTopics(t, "t")
	expectCode(t, "Lead", errorOf(f.local.Lead(t.Context(), Consume, At{"t", 0, f.lead("t").Epoch + 1})), errcode.StorageUnavailable)
}

func TestEndOfEpochReturnsTheStartOfTheNextEpoch(t *testing.T) {
	starts := []storage.EpochStart{{Epoch: 1, Start: 0}, {Epoch: 3, Start: 10}}
	for asked, want := range map[record.Epoch]string{-1: "-1 -1", 0: "0 0", 1: "1 10", 2: "1 10", 3: "3 20", 4: "3 20", 5: "5 20", 6: "-1 -1"} {
		expect(t, fmt.Sprint("epoch ", asked), fmt.Sprint(endOfEpoch(starts, asked, 5, 20)), want)
	}
}

func TestYoungestFindsTheLargestTimestampBelowTheEnd(t *testing.T) {
	f := withTopics(t, "t retention.time=-1")
	b := batchOf(&record.Record{Timestamp: 10}, &record.Record{Timestamp: 11}, &record.Record{Timestamp: 5})
	f.must(f.produce(f.local, request.Produce{Topic: []byte("t"), Batches: b, Plan: -1}))
	l := f.lead("t")
	for end, want := range []string{"-1 -1", "0 10", "1 11", "1 11"} {
		off, ms, err := l.Youngest(t.Context(), record.Offset(end))
		expect(t, fmt.Sprint("below ", end), outcomeOf(fmt.Sprint(off, ms), err), want)
	}
	expect(t, "epoch of the first record", l.EpochOf(t.Context(), 0), l.Epoch)
}

func TestYoungestSkipsDeletedRecordsThatTheIndexStillCounts(t *testing.T) {
	f := withTopics(t, "t retention.time=-1")
	for _, ms := range []int64{math.MaxInt64, 900, 7, 800, 800, 3} {
		f.must(f.produce(f.local, request.Produce{Topic: []byte("t"), Batches: batchOf(&record.Record{Timestamp: ms}), Plan: -1}))
	}
	l := f.lead("t")
	for start, want := range []string{fmt.Sprint("0 ", int64(math.MaxInt64)), "1 900", "3 800", "3 800", "4 800", "5 3", "-1 -1"} {
		if _, err := l.log.Trim(t.Context(), record.Offset(start)); err != nil {
			t.Fatal(err)
		}
		off, ms, err := l.Youngest(t.Context(), l.End(false))
		expect(t, fmt.Sprint("from ", start), outcomeOf(fmt.Sprint(off, ms), err), want)
	}
}
