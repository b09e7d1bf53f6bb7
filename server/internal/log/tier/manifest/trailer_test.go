package manifest

import (
	"errors"
	"fmt"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/txnstate"
)

func TestBuilderDividesBatchesIntoBlocksAndHidesAbortedRecords(t *testing.T) {
	object := NewBuilder(0)
	for off := range record.Offset(3) {
		var batch record.Builder
		batch.Reset(nil)
		batch.Append(&record.Record{Timestamp: 9 - int64(off), Value: make([]byte, BlockBytes/3)})
		object.Add(batch.Finish(off, record.Epoch(off/2)), off == 1)
	}
	object.Add(record.Gap(3, 5, 1), false)
	u, packed := object.Finish(nil)
	trailer, err := DecodeTrailer(&u.Object, packed)
	if err != nil {
		t.Fatal(err)
	}
	for name, row := range map[string]struct{ got, want any }{
		"hidden offsets":              {trailer.Hidden, txnstate.Ranges{{From: 1, To: 2}, {From: 3, To: 5}}},
		"number of hidden offsets":    {u.Hidden, 3},
		"epochs":                      {u.Epochs, []EpochStart{{0, 0}, {1, 2}}},
		"newest timestamp":            {u.MaxTimestamp, 9},
		"newest timestamp of block 0": {trailer.Blocks[0].MaxTimestamp, 9},
		"block of offset 1":           {trailer.Find(1), 0},
		"block of offset 2":           {trailer.Find(2), 1},
		"position of block 1":         {trailer.Blocks[1].Position, trailer.Blocks[0].Bytes},
	} {
		if fmt.Sprint(row.got) != fmt.Sprint(row.want) {
			t.Errorf("%s: got %v, want %v", name, row.got, row.want)
		}
	}
}

func TestDecodeTrailerRejectsTrailerOfOtherObject(t *testing.T) {
	for name, row := range map[string]struct {
		edit func(o *Object)
	}{
		"checksum": {func(o *Object) { o.TrailerCRC++ }},
		"end":      {func(o *Object) { o.Next++ }},
		"size":     {func(o *Object) { o.Bytes++ }},
	} {
		object := NewBuilder(0)
		object.Add(record.Gap(0, 2, 0), false)
		u, packed := object.Finish(nil)
		row.edit(&u.Object)
		if _, err := DecodeTrailer(&u.Object, packed); !errors.Is(err, ErrDamaged) {
			t.Errorf("other %s: got %v, want %v", name, err, ErrDamaged)
		}
	}
}

func TestOverlappingIncludesFirstRecordAndMarker(t *testing.T) {
	for name, row := range map[string]struct {
		from, end record.Offset
		want      int
	}{
		"before":       {0, 3, 0},
		"first record": {0, 4, 1},
		"marker":       {5, 9, 1},
		"after":        {6, 9, 0},
	} {
		if got := Overlapping([]txnstate.Aborted{{First: 3, Marker: 5}}, row.from, row.end); len(got) != row.want {
			t.Errorf("%s: got %v, want %d transactions", name, got, row.want)
		}
	}
}
