package streams

import (
	"fmt"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
)

const sparseRecords, sparseStep = 3000, 250

// withLargeBatch stores one batch, in which each record has its offset as its value and time. Every sparseStep has s.a.
func withLargeBatch(t *testing.T) (fixture, *commitlog.Partition) {
	f := withStream(t, "", "")
	var b record.Builder
	b.Reset(nil)
	for off := range int64(sparseRecords) {
		r := record.Record{Timestamp: off, Value: fmt.Append(nil, off)}
		jetstream.SetSubject(&r, fmt.Appendf(nil, "s.%c", 'a'+min(off%sparseStep, 1)))
		b.Append(&r)
	}
	p, err := f.topic().Partition(0)
	f.must(faultOf(err))
	done := make(commitlog.Outcomes, 1)
	f.must(faultOf(p.Produce(nil, commitlog.Batches{Bytes: b.Finish(0, 0), Records: sparseRecords}, done)))
	f.must(faultOf((<-done).Err))
	return f, p
}

func TestGetReadsALargeBatchOnlyOnce(t *testing.T) {
	f, p := withLargeBatch(t)
	for i, off := range []record.Offset{1500, 0, sparseRecords - 1, 1501} {
		expect(t, "known before the get", p.Fetcher().Peek(off) != nil, i > 0)
		m, fault := f.s.Get(t.Context(), f.local, "S", GetRequest{Seq: uint64(off + 1)})
		f.must(fault)
		expect(t, "value and time", fmt.Sprint(string(m.Data), " ", m.Time.UnixMilli()), fmt.Sprint(int(off), " ", int(off)))
	}
	expect(t, "after the end", p.Fetcher().Peek(sparseRecords) != nil, false)

	_, fault := f.s.Purge(t.Context(), f.local, "S", PurgeRequest{Keep: sparseRecords - 10})
	f.must(fault)
	expect(t, "trimmed", p.Fetcher().Peek(9) != nil, false)
	f.must(f.s.DeleteMessage(t.Context(), f.local, "S", 1501))
	expect(t, "deleted", p.Fetcher().Peek(1500) != nil, false)
	expect(t, "beside the deleted one", p.Fetcher().Peek(1501) != nil, true)
}

func TestFilteredCursorReturnsEachScatteredRecord(t *testing.T) {
	f, p := withLargeBatch(t)
	f.must(f.s.DeleteMessage(t.Context(), f.local, "S", 2*sparseStep+1))
	var want []string
	for off := 0; off < sparseRecords; off += sparseStep {
		if off != 2*sparseStep {
			want = append(want, fmt.Sprint(off, "=", off))
		}
	}
	for _, from := range []int{1, 1, 0} {
		selected := f.s.index.Of(p).Borrow([]string{"s.a"}, nil)
		c := cursor.New(p, record.Offset(from))
		c.Select(selected)
		var got []string
		for r := new(record.Record); ; {
			off, ok, err := c.Record(t.Context(), p.ReadBound(), r)
			if err != nil {
				t.Fatal(err)
			}
			if !ok {
				break
			}
			got = append(got, fmt.Sprint(int(off), "=", string(r.Value)))
		}
		selected.Release()
		expect(t, "records", got, want[from:])
	}
	expect(t, "the batch is known", p.Fetcher().Peek(7) != nil, true)
}
