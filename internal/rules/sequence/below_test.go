package sequence

import (
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestBelowContinuesAtTheFirstLaterBatch(t *testing.T) {
	numbered := func(n int) record.Batch {
		var builder record.Builder
		builder.Reset(nil)
		builder.Append(&record.Record{})
		b := builder.Finish(record.Offset(n), 0)
		b.SetProducer(7, 0, int32(n))
		return b
	}
	var table Table
	for n := range BatchesMax + 1 {
		table.Add(numbered(n), time.Time{})
	}
	for end := range BatchesMax + 2 {
		older := table.Below(record.Offset(end))
		if v := older.Admit(numbered(end-1), 99); end > 1 && (!v.Duplicate || int(v.Original) != end-1) {
			t.Errorf("retry of the last batch below %d: %+v", end, v)
		}
		if v := older.Admit(numbered(end), 99); v != (Verdict{}) {
			t.Errorf("batch %d: %+v", end, v)
		}
	}
}
