package request

import (
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestCheckBatchSetsAMissingMaxTimestamp(t *testing.T) {
	var builder record.Builder
	builder.Reset(nil)
	for _, at := range []int64{1000, 3000, 2000} {
		builder.Append(&record.Record{Timestamp: at, Value: []byte("x")})
	}
	b := builder.Finish(0, 0)
	b.SetMaxTimestamp(-1)
	if err := (BatchRules{}).checkBatch(t.Context(), b); err != nil || b.MaxTimestamp() != 3000 {
		t.Errorf("largest timestamp %d: %v", b.MaxTimestamp(), err)
	}
	if n := testing.AllocsPerRun(10, func() { _ = (BatchRules{}).checkBatch(t.Context(), b) }); n > 0 {
		t.Errorf("%v allocations for a batch that has it", n)
	}
}
