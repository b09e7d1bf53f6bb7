package storagetest

import (
	"context"
	"errors"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// CompactorCases returns the additional cases for stores with Description.Compacts.
func CompactorCases() []Case {
	return []Case{
		{"SwapsSegmentsAndRepeatsASwap", swaps, true},
		{"RefusesAWrongSwap", wrongSwaps, true},
	}
}

func compactor(t TB, store storage.Store) storage.Compactor {
	t.Helper()
	c, ok := store.(storage.Compactor)
	if !ok {
		t.Fatalf("the store sets Description.Compacts but does not implement storage.Compactor")
	}
	return c
}

// scratch writes a scratch file for the offsets [1, 3) with the only value "new", and returns the request for its swap.
func scratch(t TB, store storage.Store) storage.SwapRequest {
	t.Helper()
	lent, err := compactor(t, store).Scratch(context.Background(), storage.ScratchRequest{Partition: Part(), Instance: "a"})
	if err != nil {
		t.Fatalf("scratch: %v", err)
	}
	t.Cleanup(func() { _ = lent.Close() })
	file, content := vfs.FromFd(int(lent.Fd()), "scratch"), slices.Concat(record.Gap(1, 2, 1), Batch(2, 1, 3, "new"))
	info, statErr := file.Stat()
	_, err = file.WriteAt(content, 0)
	if err = errors.Join(statErr, err, file.Sync()); err != nil || info.Size != 0 {
		t.Fatalf("write the scratch file of %d bytes: %v", info.Size, err)
	}
	g := storage.Segment{Base: 1, Next: 3, Size: int64(len(content)), MaxTimestamp: 3}
	return storage.SwapRequest{Partition: Part(), Instance: "a", Segment: g, Dev: info.Dev, Ino: info.Ino}
}

func swaps(t TB, open Opener) {
	dir, ctx := t.TempDir(), context.Background()
	store, end := start(t, open, dir)
	w := rolled(t, store, 4)
	old, err := store.Locate(ctx, storage.LocateRequest{Partition: Part(), Offset: 1})
	if err != nil {
		t.Fatalf("locate: %v", err)
	}
	t.Cleanup(func() { _ = old.File.Close() })
	scratch(t, store) // it is given up
	r := scratch(t, store)
	for step := range 3 {
		if step == 2 {
			end()
			store, end = start(t, open, dir)
			w.Readopt(store)
		}
		if err := compactor(t, store).Swap(ctx, r); err != nil {
			t.Fatalf("swap %d: %v", step, err)
		}
		wantValues(t, Read(t, store, Part(), 4), "0", "new", "3")
	}
	b, err := readBatch(vfs.FromFd(int(old.File.Fd()), "old"), 0)
	if err != nil {
		t.Fatalf("read the replaced file: %v", err)
	}
	wantValues(t, valuesOf(t, b), "1")
	end()
	w.Let()
	store, _ = start(t, open, dir)
	_, opened := NewWriter(t, store, Recover(Part(), "b"))
	if len(opened.Sealed) != 3 || opened.Sealed[1] != r.Segment || opened.Cut != nil || len(opened.Epochs) == 0 {
		t.Errorf("recovered %+v, want the second segment %+v", opened, r.Segment)
	}
	wantValues(t, Read(t, store, Part(), 4), "0", "new", "3")
}

func wrongSwaps(t TB, open Opener) {
	ctx := context.Background()
	store, _ := start(t, open, t.TempDir())
	rolled(t, store, 4)
	earlier, good := scratch(t, store), scratch(t, store)
	for name, c := range map[string]struct {
		spoil func(r *storage.SwapRequest)
		want  error
	}{
		"another core":       {func(r *storage.SwapRequest) { r.Instance = "b" }, storage.ErrLeaseStale},
		"another topic id":   {func(r *storage.SwapRequest) { r.Partition.TopicID = "f" + r.Partition.TopicID[1:] }, storage.ErrNotOpen},
		"the active segment": {func(r *storage.SwapRequest) { r.Segment.Next = 5 }, storage.ErrOffsetOutOfRange},
		"no segment":         {func(r *storage.SwapRequest) { r.Segment.Next = 1 }, storage.ErrOffsetOutOfRange},
		"another size":       {func(r *storage.SwapRequest) { r.Segment.Size++ }, storage.ErrHeldMismatch},
		"an earlier file":    {func(r *storage.SwapRequest) { *r = earlier }, storage.ErrHeldMismatch},
	} {
		r := good
		c.spoil(&r)
		wantErr(t, name, compactor(t, store).Swap(ctx, r), c.want)
	}
	wantValues(t, Read(t, store, Part(), 4), "0", "1", "2", "3")
	if _, err := store.Trim(ctx, storage.TrimRequest{Partition: Part(), Instance: "a", LogStart: 2}); err != nil {
		t.Fatalf("trim: %v", err)
	}
	wantErr(t, "after a trim", compactor(t, store).Swap(ctx, good), storage.ErrOffsetOutOfRange)
	wantValues(t, ReadFrom(t, store, Part(), Span{From: 2, End: 4}), "2", "3")
}
