package sequence

import (
	"bytes"
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

var start = time.UnixMilli(1_800_000_000_000)

// numbered returns the header of a batch.
func numbered(id int64, s span, base record.Offset) record.Batch {
	b := record.Emptied(base, base+record.Offset(s.records), 0)
	b.SetProducer(id, s.epoch, int32(s.first))
	return b
}

func (v Verdict) text() string {
	switch {
	case v.Err != nil:
		return string(v.Err.Code)
	case v.Duplicate:
		return fmt.Sprint("@", v.Original)
	}
	return "write"
}

func TestAdmitDecidesByTheLastBatches(t *testing.T) {
	six := []span{{0, 2, 0}, {2, 2, 0}, {4, 2, 0}, {6, 2, 0}, {8, 2, 0}, {10, 2, 0}}
	wrapped := []span{{0, math.MaxInt32 - 1, 0}, {math.MaxInt32 - 1, 5, 0}}
	bumped := []span{{0, 2, 0}, {0, 2, 1}}
	for _, row := range []struct {
		name string
		log  []span
		next span
		want string
	}{
		{"first batch", nil, span{0, 1, 0}, "write"},
		{"first batch in a later epoch", nil, span{0, 1, 7}, "write"},
		{"unknown producer", nil, span{4, 1, 0}, "SEQUENCE_UNKNOWN"},
		{"next batch", six, span{12, 1, 0}, "write"},
		{"last batch again", six, six[5], "@10"},
		{"fifth last batch again", six, six[1], "@2"},
		{"sixth last batch again", six, six[0], "SEQUENCE_UNKNOWN"},
		{"overlap", six, span{10, 3, 0}, "SEQUENCE_UNKNOWN"},
		{"gap", six, span{13, 1, 0}, "SEQUENCE_GAP"},
		{"new epoch", six, span{0, 2, 1}, "write"},
		{"new epoch with the old numbers", six, span{12, 1, 1}, "SEQUENCE_GAP"},
		{"old epoch", bumped, span{2, 1, 0}, "PRODUCER_FENCED"},
		{"batch of the old epoch again", bumped, bumped[0], "@0"},
		{"after the wrap", wrapped, span{3, 1, 0}, "write"},
		{"gap after the wrap", wrapped, span{4, 1, 0}, "SEQUENCE_GAP"},
		{"from before the wrap", wrapped, span{math.MaxInt32 - 9, 1, 0}, "SEQUENCE_UNKNOWN"},
	} {
		t.Run(row.name, func(t *testing.T) {
			var written, grouped, decoded Table
			end := record.Offset(0)
			for _, s := range row.log {
				written.Add(numbered(1, s, end), start)
				grouped.Admit(numbered(1, s, 0), end)
				end += record.Offset(s.records)
			}
			if err := decoded.Decode(written.Encode(nil)); err != nil {
				t.Fatal(err)
			}
			for name, table := range map[string]*Table{"written": &written, "in one group": &grouped, "decoded": &decoded} {
				if got := table.Admit(numbered(1, row.next, 0), end).text(); got != row.want {
					t.Errorf("%s: got %s, want %s", name, got, row.want)
				}
			}
		})
	}
	if errcode.SequenceUnknown.Outcome() != errcode.Unknown {
		t.Error("an old retry is reported as not written")
	}
}

func TestBeginGroupForgetsUnwrittenBatches(t *testing.T) {
	var table Table
	b := numbered(1, span{0, 1, 0}, 0)
	allocs := testing.AllocsPerRun(10, func() {
		table.BeginGroup()
		if v := table.Admit(b, 0); v != (Verdict{}) {
			t.Fatal(v.text())
		}
	})
	if allocs > 0 {
		t.Errorf("%v allocations for a batch", allocs)
	}
}

func TestTableForgetsIdleProducers(t *testing.T) {
	var table Table
	for i := range int64(2 * ProducersMax) {
		table.Add(numbered(1+i, span{0, 1, 0}, record.Offset(2*i)), start)
		table.Add(numbered(0, span{Number(i), 1, 0}, record.Offset(2*i+1)), start.Add(time.Hour))
		if len(table.producers) > ProducersMax || i > 0 && table.producers[0].batches[1].records == 0 {
			t.Fatalf("%d producers, the busy one is %v", len(table.producers), table.producers[0])
		}
	}
	for _, want := range []int{1, 0} {
		if table.Expire(table.Due()); len(table.producers) != want {
			t.Fatalf("%d producers are left, want %d", len(table.producers), want)
		}
	}
	if !table.Due().IsZero() || table.Decode(make([]byte, 7)) == nil {
		t.Error("an empty table is due, or a cut one is decoded")
	}
}

func TestGrantReturnsNewIDOrNextEpoch(t *testing.T) {
	const fresh = "4611686018427387904 0"
	for args, want := range map[string]string{"": fresh, "7 0": "7 1", "7 32767": fresh, "7": "", "7 32768": "", "-1 0": "", "7 0 0": ""} {
		if got, err := Grant(bytes.Fields([]byte(args)), 0); got != want || (err != nil) != (want == "") {
			t.Errorf("PRODUCERID %s: got %q, %v, want %q", args, got, err, want)
		}
	}
}
