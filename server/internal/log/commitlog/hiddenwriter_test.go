package commitlog

import (
	"bytes"
	"fmt"
	"slices"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/removal"
)

func TestRewriteEmptiesHiddenBatchesAndNotesDroppedOnes(t *testing.T) {
	batchAt := func(base record.Offset) record.Batch {
		var builder record.Builder
		builder.Reset(nil)
		builder.Append(&record.Record{})
		b := builder.Finish(base, 0)
		b.SetTransactional(true)
		return b
	}
	var hidden removal.Feed
	hidden.Add([]removal.Range{{To: 2}}, nil)
	marker := record.Marker{}.Batch(0)
	marker.SetBase(1)
	var out bytes.Buffer
	w := hiddenWriter{out: &out, hidden: &hidden.Set}
	_, err := w.Write(slices.Concat(batchAt(0), marker, batchAt(5)))
	w.skipTo(8)
	want := slices.Concat(batchAt(0).AppendEmpty(nil), []byte(marker), []byte(batchAt(5)))
	if err != nil || !bytes.Equal(out.Bytes(), want) || fmt.Sprint(w.dropped) != "[{2 5} {6 8}]" {
		t.Errorf("dropped %v, wrote %q: %v", w.dropped, out.Bytes(), err)
	}
}
