package filelog_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/internal/system/vfs/faultfs"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/storagetest"
	"github.com/trunkline-mq/trunkline/protocol/kafkalog"
)

// largeValue makes a segment large enough for a spare.
var largeValue = strings.Repeat("x", 16<<10)

func TestSpareIsMadeAndUsed(t *testing.T) {
	dir := t.TempDir()
	s := newStore(t, dir, nil)
	w, _ := storagetest.NewWriter(t, s, storagetest.Creating(storagetest.Part(), "core"))
	spare := filepath.Join(partDir(dir), "next.spare")
	if exists(spare) {
		t.Error("a spare for a partition that nobody writes")
	}
	w.Append(largeValue)
	w.Note()
	for range 3 {
		eventually(t, "spare made", func() bool { return exists(spare) })
		before, err := vfs.OS().Stat(spare)
		if err != nil {
			t.Fatal(err)
		}
		w.Note() // and the maker has let go of it, or the roll waits for it
		w.Roll()
		if w.Lease().Ino != before.Ino {
			t.Errorf("rolled to inode %d, the spare is %d", w.Lease().Ino, before.Ino)
		}
		w.Append("more")
	}
	w.Surrender()
	if err := s.Stop(); err != nil {
		t.Errorf("stop: %v", err)
	}
}

func TestRollSucceedsIfSpareCannotBeCreated(t *testing.T) {
	dir := t.TempDir()
	fsys := faultfs.New(vfs.OS())
	s := newStore(t, dir, fsys)
	fsys.Inject(faultfs.Fault{Match: faultfs.On(faultfs.Create, "*.spare"), Times: -1, Err: syscall.ENOSPC})
	w, _ := storagetest.NewWriter(t, s, storagetest.Creating(storagetest.Part(), "core"))
	w.Append("one")
	w.Note()
	w.Roll()
	w.Append("two")
	w.Roll()
	w.Append("three")
	w.Note()
	if got := storagetest.Read(t, s, storagetest.Part(), 3); !slices.Equal(got, []string{"one", "two", "three"}) {
		t.Errorf("read %q", got)
	}
	eventually(t, "spare tried", func() bool { return len(fsys.Calls(faultfs.On(faultfs.Create, "*.spare"))) > 0 })
	if err := s.Stop(); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("stop: %v", err)
	}
}

func TestFailedSyncOfARollStopsThePartition(t *testing.T) {
	dir := t.TempDir()
	fsys := faultfs.New(vfs.OS())
	s := newStore(t, dir, fsys)
	w, _ := storagetest.NewWriter(t, s, storagetest.Creating(storagetest.Part(), "core"))
	w.Append("one")
	fsys.Inject(faultfs.Fault{Match: faultfs.On(faultfs.SyncDir, "orders-2"), Err: syscall.EIO})
	for range 2 { // the second sync would succeed, and prove nothing
		if _, err := s.Roll(context.Background(), w.RollRequest()); !errors.Is(err, syscall.EIO) {
			t.Errorf("roll: %v", err)
		}
	}
	if err := s.Note(context.Background(), w.NoteRequest()); !errors.Is(err, syscall.EIO) {
		t.Errorf("note: %v", err)
	}
	// The next life meets an empty segment that the core never heard of.
	w.Append("two")
	s2 := newStore(t, dir, nil)
	w.Readopt(s2)
	w.Roll()
	w.Append("three")
	w.Note()
	if got := storagetest.Read(t, s2, storagetest.Part(), 3); len(got) != 3 {
		t.Errorf("read %q", got)
	}
}

func TestRollThatFailedHalfwayIsRepeated(t *testing.T) {
	for _, withSpare := range []bool{false, true} {
		dir := t.TempDir()
		fsys := faultfs.New(vfs.OS())
		s := newStore(t, dir, fsys)
		w, _ := storagetest.NewWriter(t, s, storagetest.Creating(storagetest.Part(), "core"))
		w.Append(largeValue)
		if withSpare {
			w.Note()
			eventually(t, "spare made", func() bool { return exists(filepath.Join(partDir(dir), "next.spare")) })
		}
		fsys.Inject(faultfs.Fault{Match: faultfs.On(faultfs.Open, kafkalog.SegmentName(1)), Err: syscall.EMFILE})
		if _, err := s.Roll(context.Background(), w.RollRequest()); !errors.Is(err, syscall.EMFILE) {
			t.Errorf("roll: %v", err)
		}
		w.Roll() // the new name is there already
		w.Append("two")
		w.Note()
		if got := storagetest.Read(t, s, storagetest.Part(), 2); !slices.Equal(got, []string{largeValue, "two"}) {
			t.Errorf("read %q", got)
		}
	}
}

func TestRollRejectsExistingSegmentAndStaleLease(t *testing.T) {
	dir := t.TempDir()
	s := newStore(t, dir, nil)
	w, _ := storagetest.NewWriter(t, s, storagetest.Creating(storagetest.Part(), "core"))
	w.Append("one")
	request := w.RollRequest()
	write(t, segmentFile(dir, 1), "somebody's")
	if _, err := s.Roll(context.Background(), request); !errors.Is(err, storage.ErrHeldMismatch) {
		t.Errorf("roll: %v", err)
	}
	if b, err := os.ReadFile(segmentFile(dir, 1)); err != nil || string(b) != "somebody's" {
		t.Errorf("the file in the way is %q, %v", b, err)
	}
	remove(t, segmentFile(dir, 1))
	w.Roll()
	w.Append("two")
	if _, err := s.Roll(context.Background(), request); !errors.Is(err, storage.ErrLeaseStale) {
		t.Errorf("a roll repeated after its lease was used: %v", err)
	}
}
