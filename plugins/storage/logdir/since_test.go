package logdir_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// addAt appends a batch of records with these timestamps.
func addAt(t *testing.T, l *logdir.Log, times ...int64) {
	t.Helper()
	var b record.Builder
	b.Reset(nil)
	for _, ms := range times {
		b.Append(&record.Record{Timestamp: ms, Value: make([]byte, 700)})
	}
	batch := b.Finish(l.End(), l.Epoch())
	g := logio.WriteGroup{Bytes: batch, Base: batch.BaseOffset(), Next: batch.NextOffset(), MaxTimestamp: batch.MaxTimestamp()}
	if err := l.Append(t.Context(), g); err != nil {
		t.Fatal(err)
	}
}

// firstSince reads on from FirstSince, and says how many records it passed.
func firstSince(t *testing.T, l *logdir.Log, ms int64) (found record.Offset, passed int) {
	t.Helper()
	r, err := l.NewReader(t.Context(), l.FirstSince(t.Context(), ms))
	if err != nil {
		t.Fatal(err)
	}
	defer r.Idle()
	for {
		b, err := r.Next(t.Context(), l.End())
		if errors.Is(err, logio.ErrEnd) {
			return l.End(), passed
		}
		if err != nil {
			t.Fatal(err)
		}
		var rec record.Record
		for it := record.NewIterator(b); ; passed++ {
			off, ok := it.Next(&rec)
			if !ok {
				break
			}
			if rec.Timestamp >= ms {
				return off, passed
			}
		}
	}
}

// A reader that starts at FirstSince must reach the first record at or after the given time within 200 records, even if
// timestamps are out of order.
func TestFirstSinceLeadsNearTheRecord(t *testing.T) {
	const seed = 23
	random := rand.New(rand.NewPCG(seed, 0))
	b := newBench(t)
	l := b.open(true, 2<<20)
	var times []int64
	for ms := int64(1_000_000); len(times) < 8000; ms += 10 {
		batch := make([]int64, 1+random.IntN(4))
		for i := range batch {
			batch[i] = ms - random.Int64N(3000)
		}
		if random.IntN(500) == 0 {
			ms += 100_000
		}
		times = append(times, batch...)
		addAt(t, l, batch...)
	}
	check := func(when string) {
		t.Helper()
		worst := 0
		for range 300 {
			ms := 990_000 + random.Int64N(times[len(times)-1]-980_000)
			want := record.Offset(len(times))
			for i, at := range times {
				if at >= ms {
					want = record.Offset(i)
					break
				}
			}
			got, passed := firstSince(t, l, ms)
			if got != want {
				t.Fatalf("%s, seed %d: first record since %d is %d, want %d", when, seed, ms, got, want)
			}
			worst = max(worst, passed)
		}
		if worst > 200 { // a segment holds some 2800 records, 64 KiB some 90
			t.Errorf("%s: %d records were read for one look-up", when, worst)
		}
	}
	check("written by this core")
	if err := b.dir.Close(); err != nil {
		t.Fatal(err)
	}
	b.dir = logdir.NewDir(logdir.Options{FS: b.fs, Instance: "core-2", Budget: logdir.NewBudget(2)})
	b.restartStore()
	l = b.open(false, 2<<20)
	check("opened by another core")
	for range 500 {
		times = append(times, times[len(times)-1]+5)
		addAt(t, l, times[len(times)-1])
	}
	check("with records behind it")
	if _, err := l.Trim(context.Background(), 1000); err != nil {
		t.Fatal(err)
	}
	if got := l.FirstSince(t.Context(), 1); got != 1000 {
		t.Errorf("after a trim to 1000 the first record is %d", got)
	}
}
