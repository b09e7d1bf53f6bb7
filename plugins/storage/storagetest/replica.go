package storagetest

import (
	"context"
	"errors"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// ReplicaCases returns the additional cases for stores with Description.Replicated.
func ReplicaCases() []Case {
	return []Case{
		{"BeginsAndKeepsLeaderEpochs", beginsEpochs, true},
		{"RestartsAtAnyOffset", restarts, true},
		{"ReplacesOnlyALostLog", replaces, true},
		{"LendsASegmentForRepair", mends, true},
	}
}

func replicator(t TB, store storage.Store) storage.Replicator {
	t.Helper()
	r, ok := store.(storage.Replicator)
	if !ok {
		t.Fatalf("the store sets Description.Replicated but does not implement storage.Replicator")
	}
	return r
}

func (w *Writer) beginRequest(epoch record.Epoch) storage.BeginRequest {
	return storage.BeginRequest{Partition: w.part, Instance: w.instance, Lease: w.lease.Epoch, Epoch: epoch, Next: w.next}
}

func (w *Writer) begin(epoch record.Epoch) []storage.EpochStart {
	w.t.Helper()
	epochs, err := replicator(w.t, w.store).Begin(context.Background(), w.beginRequest(epoch))
	if err != nil {
		w.t.Fatalf("begin leader epoch %d: %v", epoch, err)
	}
	w.leader = epoch
	return epochs
}

// keepingEpoch returns a request that opens the log in its own leader epoch.
func keepingEpoch(instance string) storage.OpenRequest {
	r := Recover(Part(), instance)
	r.Epoch, r.KeepEpoch = 0, true
	return r
}

func beginsEpochs(t TB, open Opener) {
	dir, ctx := t.TempDir(), context.Background()
	store, end := start(t, open, dir)
	w, _ := NewWriter(t, store, Creating(Part(), "a"))
	w.Append("0")
	w.begin(9)
	want := []storage.EpochStart{{Epoch: 1, Start: 0}, {Epoch: 4, Start: 1}}
	for range 2 {
		if got := w.begin(4); !slices.Equal(got, want) {
			t.Errorf("epochs %v, want %v", got, want)
		}
	}
	w.Append("1")
	if _, err := replicator(t, store).Begin(ctx, w.beginRequest(3)); err == nil {
		t.Errorf("began an epoch below that of the last batch")
	}
	stale := w.beginRequest(5)
	stale.Lease--
	_, err := replicator(t, store).Begin(ctx, stale)
	wantErr(t, "begin under an old lease", err, storage.ErrLeaseStale)
	end()
	w.Let()
	store, _ = start(t, open, dir)
	if _, opened := NewWriter(t, store, keepingEpoch("b")); opened.Cut != nil || !slices.Equal(opened.Epochs, want) {
		t.Errorf("recovered epochs %v, want %v; cut %+v", opened.Epochs, want, opened.Cut)
	}
	wantValues(t, Read(t, store, Part(), 2), "0", "1")
}

func restarts(t TB, open Opener) {
	for _, at := range []record.Offset{0, 3, 100} {
		dir := t.TempDir()
		store, end := start(t, open, dir)
		w := rolled(t, store, 4)
		if _, err := store.Trim(context.Background(), storage.TrimRequest{Partition: Part(), Instance: "a", LogStart: 2}); err != nil {
			t.Fatalf("trim: %v", err)
		}
		w.Surrender()
		r := keepingEpoch("a")
		r.Restart, r.Start = true, at
		w, opened := NewWriter(t, store, r)
		if opened.LogStart != at || opened.Lease.Next != at || len(opened.Sealed) > 0 {
			t.Errorf("restarted at %d: %+v", at, opened)
		}
		w.Append("new")
		end()
		w.Let()
		store, _ = start(t, open, dir)
		if _, opened = NewWriter(t, store, keepingEpoch("b")); opened.LogStart != at || opened.Cut != nil {
			t.Errorf("restarted at %d, recovered %+v", at, opened)
		}
		wantValues(t, ReadFrom(t, store, Part(), Span{From: at, End: at + 1}), "new")
	}
}

func replaces(t TB, open Opener) {
	store, _ := start(t, open, t.TempDir())
	for i, instance := range []string{"a", "b"} {
		r := Creating(Part(), instance)
		r.Replace = true
		w, opened := NewWriter(t, store, r)
		if opened.Lease.Next != record.Offset(i) {
			t.Errorf("the log ends at %d, want %d", opened.Lease.Next, i)
		}
		w.Append("kept")
		w.Surrender()
	}
}

func mends(t TB, open Opener) {
	ctx := context.Background()
	store, _ := start(t, open, t.TempDir())
	rolled(t, store, 2)
	b := Batch(1, 1, 1, "x")
	r := storage.MendRequest{Partition: Part(), Instance: "a", Segment: storage.Segment{Base: 1, Next: 2, Size: int64(len(b))}}
	lent, err := replicator(t, store).Mend(ctx, r)
	if err != nil {
		t.Fatalf("mend: %v", err)
	}
	_, err = vfs.FromFd(int(lent.Fd()), "segment").WriteAt(b, 0)
	if err = errors.Join(err, lent.Close()); err != nil {
		t.Fatalf("write the lent segment: %v", err)
	}
	wantValues(t, Read(t, store, Part(), 3), "0", "x", "2")
	r.Segment.Base, r.Segment.Next = 7, 8
	_, err = replicator(t, store).Mend(ctx, r)
	wantErr(t, "mend a segment beyond the end", err, storage.ErrOffsetOutOfRange)
	r.Instance = "b"
	_, err = replicator(t, store).Mend(ctx, r)
	wantErr(t, "mend by another core", err, storage.ErrLeaseStale)
}
