package tier

import (
	"context"
	"io"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/stream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim/membucket"
)

func TestStartNeverSkipsUploadedRecords(t *testing.T) {
	for name, row := range map[string]struct {
		prepare step
		start   record.Offset
		want    error
	}{
		"nothing evicted":              {unchanged, 0, nil},
		"evicted":                      {func(f *fixture) { f.evictBelow(4) }, 0, nil},
		"evicted and not loaded":       {func(f *fixture) { f.rewriteLocal(4, 7, "") }, 0, errNotLoaded},
		"attached and not loaded":      {func(f *fixture) { f.reopen(Identity{IsAttached: true}) }, 0, errNotLoaded},
		"trimmed before it was tiered": {func(f *fixture) { f.rewriteLocal(4, 7, ""); f.must(f.log.Reload(f.Context())) }, 4, nil},
	} {
		runRow(t, name, func(f *fixture) {
			row.prepare(f)
			equal(f, "start", f.log.Start(), row.start)
			f.wantError(f.log.CheckStart(), row.want)
		})
	}
}

func TestExtentReturnsBatchesWithinBounds(t *testing.T) {
	size := int64(len(batchAt(0, "value")))
	for name, row := range map[string]struct {
		from, end   record.Offset
		limit       int64
		withAborted bool
		offsets     string
		want        error
	}{
		"both batches fit":        {2, 6, 2 * size, false, "[2 3]", nil},
		"one byte too few":        {2, 6, 2*size - 1, false, "[2]", nil},
		"end inside the object":   {2, 3, 999, false, "[2]", nil},
		"second batch":            {3, 6, 1, false, "[3]", nil},
		"at the end":              {3, 3, 999, false, "[]", logio.ErrEnd},
		"trimmed":                 {0, 6, 999, false, "[]", storage.ErrOffsetOutOfRange},
		"without aborted records": {4, 6, 999, false, "[5]", nil},
		"with aborted records":    {4, 6, 999, true, "[4 5]", nil},
	} {
		runRow(t, name, func(f *fixture) {
			f.abort(4, 5)
			f.evictBelow(6)
			f.must(f.log.Trim(f.Context(), 1))
			e, err := f.log.Extent(f.Context(), stream.Bounds{Offset: row.from, End: row.end, Limit: row.limit}, row.withAborted)
			f.wantError(err, row.want)
			if err != nil {
				return
			}
			defer e.Release()
			content, err := io.ReadAll(e.Reader())
			f.must(err)
			var got []record.Offset
			for b := record.Batch(content); len(b) > 0; b = b[b.Size():] {
				if b.Count() > 0 {
					got = append(got, b.BaseOffset())
				}
			}
			equal(f, "offsets", got, row.offsets)
		})
	}
}

func TestAbortedInCoversOneObject(t *testing.T) {
	for name, row := range map[string]struct {
		from, end record.Offset
		aborted   string
		want      error
	}{
		"before the transaction": {2, 3, "[]", nil},
		"whole object":           {2, 4, "[{1 3 5}]", nil},
		"two objects":            {2, 5, "[]", logio.ErrMoved},
	} {
		runRow(t, name, func(f *fixture) {
			f.abort(3, 5)
			f.evictBelow(6)
			got, err := f.log.AbortedIn(f.Context(), row.from, row.end)
			f.wantError(err, row.want)
			equal(f, "transactions", got, row.aborted)
		})
	}
}

func TestFirstSinceSkipsNoMatchingRecord(t *testing.T) {
	for name, row := range map[string]struct {
		milli int64
		want  record.Offset
	}{
		"before the start":                {0, 1},
		"last record of an object":        {101, 1},
		"first record of the next object": {102, 2},
		"last cold record":                {103, 2},
		"local record":                    {106, 6},
	} {
		runRow(t, name, func(f *fixture) {
			f.evictBelow(4)
			f.must(f.log.Trim(f.Context(), 1))
			equal(f, "offset", f.log.FirstSince(f.Context(), row.milli), row.want)
		})
	}
}

func TestFallsBackOnlyToOwnUploadedRecords(t *testing.T) {
	for name, row := range map[string]struct {
		prepare step
		damaged record.Offset
		cold    string
	}{
		"uploaded":       {unchanged, 3, "[2 3]"},
		"not uploaded":   {unchanged, 6, "[]"},
		"earlier damage": {func(f *fixture) { f.log.extendBypassed(span{0, 2}) }, 3, "[0 1 2 3]"},
		"later damage":   {func(f *fixture) { f.log.extendBypassed(span{4, 6}) }, 3, "[2 3 4 5]"},
		"conflict":       {func(f *fixture) { giveAway(f); _ = f.log.Reload(f.Context()) }, 3, "[]"},
		"attached":       {func(f *fixture) { f.log.identity.IsAttached = true }, 3, "[]"},
	} {
		runRow(t, name, func(f *fixture) {
			f.upload()
			row.prepare(f)
			equal(f, "after another error", f.log.FallsBack(row.damaged, io.EOF), false)
			equal(f, "after damage", f.log.FallsBack(row.damaged, &logio.CorruptError{Offset: row.damaged}), row.cold != "[]")
			var cold []record.Offset
			for off := range record.Offset(7) {
				if f.log.IsCold(off) {
					cold = append(cold, off)
				}
			}
			equal(f, "cold offsets", cold, row.cold)
		})
	}
}

func TestReadsHideEpochsOfOtherClusters(t *testing.T) {
	for name, row := range map[string]struct {
		isAttached      bool
		batches, starts string
	}{
		"owner since offset 2": {false, "[0 0 3 3]", "[{0 0} {3 2}]"},
		"attached":             {true, "[0 0 0 0]", "[{0 0} {3 4}]"},
	} {
		runRow(t, name, func(f *fixture) {
			f.decided = 2
			f.upload()
			f.must(f.bucket.TakeOver(f.Context(), testFolder, "us", Successor{}))
			f.decided = 7
			f.evictBelow(4)
			f.log.identity.IsAttached = row.isAttached
			var epochs []record.Epoch
			for off := range record.Offset(4) {
				n, err := f.log.borrow(f.Context(), off, 4, 1)
				f.must(err)
				epochs = append(epochs, record.Batch(n.batches).Epoch())
				n.release()
			}
			equal(f, "epochs of the batches", epochs, row.batches)
			starts, err := f.log.Epochs(f.Context())
			f.must(err)
			equal(f, "epochs and their starts", starts, row.starts)
		})
	}
}

func TestPrefetchIsPendingUntilTrailerAndBlockArrive(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.evictBelow(6)
		f.store.Intercept(func(_ context.Context, _ membucket.Call, apply func() error) error {
			f.wait(time.Second)
			return apply()
		})
		_, err := f.read(WithPatience(f.Context(), TurnTime), 0)
		f.wantError(err, ErrPending)
		for _, want := range []bool{true, true, false} {
			equal(f, "is pending", f.log.Prefetch(0), want)
			f.wait(2 * time.Second)
		}
	})
}
