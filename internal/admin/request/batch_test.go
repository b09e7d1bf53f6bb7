package request

import (
	"bytes"
	"compress/gzip"
	"slices"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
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
	if err := (BatchRules{}).checkContents(t.Context(), b); err != nil || b.MaxTimestamp() != 3000 {
		t.Errorf("largest timestamp %d: %v", b.MaxTimestamp(), err)
	}
	if n := testing.AllocsPerRun(10, func() { _ = (BatchRules{}).checkContents(t.Context(), b) }); n > 0 {
		t.Errorf("%v allocations for a batch that has it", n)
	}
}

func TestCheckLimitsTheNumberOfHeaders(t *testing.T) {
	for count, want := range map[int]errcode.Code{record.HeadersMax: "", record.HeadersMax + 1: errcode.TooLarge} {
		var b record.Builder
		b.Reset(nil)
		b.Append(&record.Record{Headers: slices.Repeat([]record.Header{{Key: []byte("a")}}, count)})
		plain := b.Finish(0, 0)
		var compressed bytes.Buffer
		compressed.Write(plain[:record.HeaderBytes])
		w := gzip.NewWriter(&compressed)
		_, _ = w.Write(plain[record.HeaderBytes:])
		_ = w.Close()
		packed := record.Batch(compressed.Bytes())
		packed.SetPacked(record.CodecGzip)
		for _, batch := range []record.Batch{plain, packed} {
			for protocol, rules := range map[string]BatchRules{"text": {BytesMax: 1 << 20}, "Kafka": {BytesMax: 1 << 20, LimitsRecords: true}} {
				var got errcode.Code
				if _, err := rules.Check(t.Context(), batch); err != nil {
					got = err.Code
				}
				if got != want {
					t.Errorf("%s, %d headers with codec %v: got %q", protocol, count, batch.Codec(), got)
				}
			}
		}
	}
}
