package mirror

import (
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/internal/admin/restorelog"
	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/mirror/mirrortest"
)

var sampleRecord = record.Record{Timestamp: 1, Key: []byte("k"), Value: []byte("v")}

func dataBatch(from, to record.Offset) record.Batch {
	var builder record.Builder
	builder.Reset(nil)
	for range to - from {
		builder.Append(&sampleRecord)
	}
	return builder.Finish(from, 0)
}

func producerBatch(producer int64, from, to record.Offset, isTransactional bool) record.Batch {
	b := dataBatch(from, to)
	b.SetProducer(producer, 0, 0)
	b.SetTransactional(isTransactional)
	return b
}

func markerBatch(producer int64, off record.Offset) record.Batch {
	b := record.Marker{ProducerID: producer}.Batch(1)
	b.SetBase(off)
	return b
}

func damaged(b record.Batch) record.Batch {
	b[len(b)-2]++
	return b
}

func writeFetched(t *testing.T, l *CopiedLog, p *fetched) error {
	return l.Topic.Target.Write(t.Context(), l, func(w *restorelog.Writer) error { return l.addFetched(t.Context(), w, p) })
}

func TestAddFetchedCopiesEachCommittedRecordOnce(t *testing.T) {
	type row struct {
		start, end record.Offset
		batches    record.Batch
		aborted    []abortedTransaction
		want       string
		effect     effect
	}
	join := slices.Concat[record.Batch]
	inTxn := func(producer int64, from, to record.Offset) record.Batch {
		return producerBatch(producer, from, to, true)
	}
	first := []abortedTransaction{{ProducerID: 1}}
	mirrortest.RunRows(t, map[string]row{
		"consecutive batches":              {batches: join(dataBatch(0, 2), dataBatch(2, 3)), want: "data 0-2, data 2-3"},
		"gap":                              {batches: join(dataBatch(0, 2), dataBatch(3, 4)), want: "data 0-2, gap 2-3, data 3-4"},
		"batch that is copied":             {end: 2, batches: join(dataBatch(0, 2), dataBatch(2, 4)), want: "data 2-4"},
		"batch that is partly copied":      {end: 1, batches: dataBatch(0, 3), want: "data 1-2, data 2-3"},
		"start within a batch":             {start: 3, batches: dataBatch(2, 5), want: "gap 0-2, data 2-5"},
		"batch below the start":            {start: 3, batches: dataBatch(1, 3)},
		"cut batch":                        {batches: join(dataBatch(0, 2), dataBatch(2, 4)[:65]), want: "data 0-2"},
		"empty batch at the end":           {batches: join(dataBatch(0, 1), record.Emptied(1, 4, 0)), want: "data 0-1, gap 1-4"},
		"no batch below the stable offset": {end: 2, want: "gap 2-8"},
		"committed transaction":            {batches: join(inTxn(1, 0, 2), markerBatch(1, 2)), want: "data 0-2, marker 2-3"},
		"one aborted record":               {batches: inTxn(1, 0, 1), aborted: first, want: "gap 0-1"},
		"commit after an abort": {batches: join(inTxn(1, 0, 2), markerBatch(1, 2), inTxn(1, 3, 4)), aborted: first,
			want: "gap 0-2, marker 2-3, data 3-4"},
		"abort after a commit": {batches: join(inTxn(1, 0, 1), markerBatch(1, 1), inTxn(1, 2, 3)),
			aborted: []abortedTransaction{{ProducerID: 1, FirstOffset: 2}}, want: "data 0-1, marker 1-2, gap 2-3"},
		"another producer within an abort": {batches: join(inTxn(1, 0, 1), inTxn(2, 1, 2), markerBatch(2, 2), inTxn(1, 3, 4)),
			aborted: first, want: "gap 0-1, data 1-2, marker 2-3, gap 3-4"},
		"unordered aborts": {batches: join(inTxn(1, 0, 1), inTxn(2, 1, 2)),
			aborted: []abortedTransaction{{ProducerID: 2, FirstOffset: 1}, {ProducerID: 1}}, want: "gap 0-2"},
		"higher producer id aborts first": {batches: join(inTxn(2, 0, 1), inTxn(3, 1, 2), inTxn(1, 2, 3)),
			aborted: []abortedTransaction{{ProducerID: 1, FirstOffset: 2}, {ProducerID: 2}}, want: "gap 0-1, data 1-2, gap 2-3"},
		"overlapping aborts": {batches: join(inTxn(2, 0, 1), inTxn(1, 1, 2), markerBatch(2, 2), inTxn(2, 3, 4), inTxn(1, 4, 5)),
			aborted: []abortedTransaction{{ProducerID: 2}, {ProducerID: 1, FirstOffset: 1}}, want: "gap 0-2, marker 2-3, data 3-4, gap 4-5"},
		"aborts that began before the fetch": {end: 2, batches: join(inTxn(2, 2, 3), inTxn(1, 3, 4)),
			aborted: []abortedTransaction{{ProducerID: 1}, {ProducerID: 2, FirstOffset: 1}}, want: "gap 2-4"},
		"two aborts of one producer": {batches: join(inTxn(1, 0, 1), markerBatch(1, 1), inTxn(1, 2, 3)),
			aborted: []abortedTransaction{{ProducerID: 1, FirstOffset: 2}, {ProducerID: 1}}, want: "gap 0-1, marker 1-2, gap 2-3"},
		"abort whose marker is copied":  {end: 2, batches: join(markerBatch(1, 1), inTxn(1, 2, 3)), aborted: first, want: "data 2-3"},
		"batch outside the transaction": {batches: producerBatch(1, 0, 1, false), aborted: first, want: "data 0-1"},
		"damaged aborted batch":         {batches: damaged(inTxn(1, 0, 2)), aborted: first, effect: retries},
		"damaged partly copied batch":   {end: 1, batches: damaged(dataBatch(0, 2)), effect: retries},
		"old format after a batch":      {batches: join(dataBatch(0, 1), make([]byte, 70)), effect: retries},
	}, func(t *testing.T, row row) {
		l, server := newCopy(SourceLog{Start: row.start, End: 9}, row.end)
		p := &fetched{RecordBatches: row.batches, AbortedTransactions: row.aborted, LastStableOffset: 8, HighWatermark: 9}
		expectEffect(t, writeFetched(t, l, p), row.effect)
		mirrortest.Expect(t, "batches", server.Batches(), row.want)
	})
}

func TestAddFetchedStopsAtGapThatMayHideTombstone(t *testing.T) {
	type row struct {
		start record.Offset
		lag   time.Duration
		batch record.Batch
		want  effect
	}
	mirrortest.RunRows(t, map[string]row{
		"no gap":                    {0, 2 * time.Hour, dataBatch(2, 4), proceeds},
		"gap before a batch":        {0, 2 * time.Hour, dataBatch(3, 4), stops},
		"gap within a batch":        {0, 2 * time.Hour, record.Emptied(2, 3, 0), stops},
		"gap at the end":            {0, 2 * time.Hour, nil, stops},
		"short lag":                 {0, time.Minute, dataBatch(3, 4), proceeds},
		"one copied record remains": {1, 2 * time.Hour, dataBatch(3, 4), stops},
		"no copied record remains":  {2, 2 * time.Hour, dataBatch(3, 4), proceeds},
	}, func(t *testing.T, row row) {
		l, _ := newCopy(SourceLog{Start: row.start, End: 4}, 2)
		compact(t, l)
		l.Tombstones.Synced = time.Now().Add(-row.lag)
		expectEffect(t, writeFetched(t, l, &fetched{RecordBatches: row.batch, LastStableOffset: 4}), row.want)
	})
}

func TestKafkaCopyOnceAdvancesOnlyOverCertainOffsets(t *testing.T) {
	type row struct {
		response                              fetched
		isCompacted, isTrunkline, isRecreated bool
		emptyFetches, wantEmpty               int
		end                                   record.Offset
		isBlocked                             bool
		effect                                effect
	}
	const last = emptyFetchesMax - 1
	empty, filled := fetched{LastStableOffset: 5, HighWatermark: 5}, fetched{RecordBatches: dataBatch(2, 4)}
	mirrortest.RunRows(t, map[string]row{
		"records":                           {response: filled, emptyFetches: 3, end: 4},
		"records of a recreated topic":      {response: filled, isRecreated: true, end: 2, effect: retries},
		"new leader":                        {response: fetched{ErrorCode: kerr.FencedLeaderEpoch.Code}, end: 2, effect: retries},
		"complete":                          {response: fetched{LastStableOffset: 2, HighWatermark: 2}, end: 2},
		"open transaction":                  {response: fetched{LastStableOffset: 2, HighWatermark: 3}, end: 2, isBlocked: true},
		"compacted end":                     {response: empty, isCompacted: true, emptyFetches: last, end: 5},
		"too few empty responses":           {response: empty, isCompacted: true, emptyFetches: last - 1, wantEmpty: last, end: 2},
		"empty response without compaction": {response: empty, end: 2},
		"empty response of a Trunkline":     {response: empty, isCompacted: true, isTrunkline: true, end: 2},
	}, func(t *testing.T, row row) {
		k := openFakeKafka(t, bridge.Mirror{Kafka: "up:1"}, func(asked kmsg.Request, response kmsg.Response) {
			switch r := response.(type) {
			case *kmsg.FetchResponse:
				fetch := asked.(*kmsg.FetchRequest)
				mirrortest.Expect(t, "isolation level", fetch.IsolationLevel, 1)
				mirrortest.Expect(t, "fetch offset", fetch.Topics[0].Partitions[0].FetchOffset, 2)
				mirrortest.Expect(t, "leader epoch", fetch.Topics[0].Partitions[0].CurrentLeaderEpoch, 7)
				r.Topics[0].Partitions[0] = row.response
			case *kmsg.MetadataResponse:
				if row.isRecreated {
					r.Topics[0].TopicID[0] = 1
				}
			}
		})
		k.topics["t"].isTrunkline = row.isTrunkline
		l, _ := newCopy(SourceLog{End: 5, Epoch: 7}, 2)
		l.emptyFetches = row.emptyFetches
		l.Tombstones.Synced = time.Now()
		if row.isCompacted {
			compact(t, l)
		}
		k.copyOnce(t.Context(), l.Topic.Logs, 1000)
		expectEffect(t, l.Err, row.effect)
		mirrortest.Expect(t, "verified", l.IsVerified, row.effect == proceeds)
		mirrortest.Expect(t, "end", l.End, row.end)
		mirrortest.Expect(t, "blocked", l.isBlocked, row.isBlocked)
		mirrortest.Expect(t, "empty fetches", l.emptyFetches, row.wantEmpty)
	})
}
