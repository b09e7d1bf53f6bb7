package filelog_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/internal/system/vfs/faultfs"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/filelog"
	"github.com/trunkline-mq/trunkline/plugins/storage/storagetest"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

func stampsPath(dir string) string { return filepath.Join(partDir(dir), "segment-times") }

// stampedUpTo waits until the file has a line for the segment with that base.
func stampedUpTo(t *testing.T, dir string, base int) {
	t.Helper()
	eventually(t, fmt.Sprintf("segment %d has its stamp", base), func() bool {
		b, _ := os.ReadFile(stampsPath(dir))
		return strings.Contains(string(b), fmt.Sprintf("\n%d ", base))
	})
}

// TestStampsAreAppended counts the bytes written to the segment-times file over 100 rolls, to show that a roll does not
// rewrite the file.
func TestStampsAreAppended(t *testing.T) {
	dir := t.TempDir()
	fsys := faultfs.New(vfs.OS())
	s := newStore(t, dir, fsys)
	w, _ := storagetest.NewWriter(t, s, storagetest.Creating(storagetest.Part(), "core"))
	const rolls = 100
	for i := range rolls {
		w.Append("x")
		w.Roll()
		stampedUpTo(t, dir, i)
	}
	written := 0
	for _, c := range fsys.Calls(faultfs.On(faultfs.Write, "segment-times*")) {
		written += c.Len
	}
	info, err := os.Stat(stampsPath(dir))
	if err != nil {
		t.Fatal(err)
	}
	if written > 2*int(info.Size()) {
		t.Errorf("%d bytes were written for a file of %d", written, info.Size())
	}
	if n := len(fsys.Calls(faultfs.On(faultfs.Replace, "segment-times"))); n != 1 {
		t.Errorf("the file was replaced %d times, once is needed", n)
	}
}

func TestStampsOfSegmentsThatAreGoneAreDropped(t *testing.T) {
	dir := t.TempDir()
	s := newStore(t, dir, nil)
	w, _ := storagetest.NewWriter(t, s, storagetest.Creating(storagetest.Part(), "core"))
	for i := range 200 {
		w.Append("x")
		w.Roll()
		stampedUpTo(t, dir, i)
		if _, err := s.Trim(context.Background(), storage.TrimRequest{
			Partition: storagetest.Part(), Instance: "core", LogStart: record.Offset(i + 1),
		}); err != nil {
			t.Fatal(err)
		}
	}
	b, err := os.ReadFile(stampsPath(dir))
	if err != nil {
		t.Fatal(err)
	}
	if n := strings.Count(string(b), "\n"); n > 80 {
		t.Errorf("%d lines, and one segment", n)
	}
}

// TestSegmentWithTornStampCountsAsNew damages the last line of the segment-times file, as a power loss can.
func TestSegmentWithTornStampCountsAsNew(t *testing.T) {
	for name, damage := range map[string]func(b []byte) []byte{
		"cut":     func(b []byte) []byte { return b[:len(b)-5] },
		"flipped": func(b []byte) []byte { b[len(b)-12] ^= 1; return b },
		"zeros":   func(b []byte) []byte { clear(b[len(b)-10:]); return b },
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			clock := &handClock{wall: time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)}
			begin := func() *filelog.Store {
				s, err := filelog.New(filelog.Options{Data: dir, Clock: clock})
				if err != nil {
					t.Fatal(err)
				}
				return s
			}
			s := begin()
			w, _ := storagetest.NewWriter(t, s, storagetest.Creating(storagetest.Part(), "core"))
			for i := range 2 {
				w.Append("x")
				w.Roll()
				stampedUpTo(t, dir, i)
			}
			clock.wall, clock.elapsed = clock.wall.AddDate(0, 0, 1), clock.elapsed+24*time.Hour
			w.Let()
			stop(t, s)
			b, err := os.ReadFile(stampsPath(dir))
			if err != nil {
				t.Fatal(err)
			}
			write(t, stampsPath(dir), string(damage(b)))
			s = begin()
			defer stop(t, s)
			w, _ = storagetest.NewWriter(t, s, storagetest.Recover(storagetest.Part(), "next"))
			defer w.Let()
			got, err := s.Expire(context.Background(), storage.ExpireRequest{
				Partition: storagetest.Part(), Instance: "next", RetentionTime: 12 * time.Hour, RetentionBytes: -1, Limit: 99,
			})
			if err != nil || got != 1 {
				t.Errorf("retention takes up to %d, %v; the first segment is a day old, the second counts as new", got, err)
			}
			eventually(t, "the file is whole again", func() bool {
				b, _ := os.ReadFile(stampsPath(dir))
				return strings.Count(string(b), "\n") == 3
			})
		})
	}
}

func TestStampThatCannotBeAppendedIsWrittenLater(t *testing.T) {
	dir := t.TempDir()
	fsys := faultfs.New(vfs.OS())
	s := newStore(t, dir, fsys)
	w, _ := storagetest.NewWriter(t, s, storagetest.Creating(storagetest.Part(), "core"))
	w.Append("x")
	w.Roll()
	stampedUpTo(t, dir, 0)
	fsys.Inject(faultfs.Fault{Match: faultfs.On(faultfs.Write, "segment-times"), Err: syscall.EIO, Short: 3})
	w.Append("x")
	w.Roll()
	eventually(t, "the write failed", func() bool { return len(fsys.Calls(faultfs.On(faultfs.Write, "segment-times"))) > 0 })
	w.Append("x")
	w.Roll()
	for base := range 3 {
		stampedUpTo(t, dir, base)
	}
	if err := s.Stop(); err == nil {
		t.Error("what went wrong is not said")
	}
}

// If a restart reset the age, a server that restarts often would never expire its records.
func TestActiveSegmentKeepsItsAgeOverRestarts(t *testing.T) {
	for name, c := range map[string]struct {
		told bool // the core has noted where the log ends; else it was killed right after writing
		want time.Duration
	}{
		"noted":               {true, 5 * time.Hour},
		"killed at the write": {false, 4 * time.Hour}, // found at the first start afterwards
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			clock := &handClock{wall: time.Date(2026, 11, 24, 12, 0, 0, 0, time.UTC)}
			pass := func(d time.Duration) { clock.wall, clock.elapsed = clock.wall.Add(d), clock.elapsed+d }
			begin := func() *filelog.Store {
				s, err := filelog.New(filelog.Options{Data: dir, Clock: clock})
				if err != nil {
					t.Fatal(err)
				}
				return s
			}
			s := begin()
			w, _ := storagetest.NewWriter(t, s, storagetest.Creating(storagetest.Part(), "core"))
			w.Append("x")
			if c.told {
				w.Note()
			}
			w.Let()
			stop(t, s)
			var age time.Duration
			for i := range 5 {
				pass(time.Hour)
				s = begin()
				var opened storage.Opened
				w, opened = storagetest.NewWriter(t, s, storagetest.Recover(storagetest.Part(), fmt.Sprint("core", i)))
				age = opened.Lease.Age
				if i < 4 {
					w.Let()
					stop(t, s)
				}
			}
			defer stop(t, s)
			defer w.Let()
			if age != c.want {
				t.Errorf("the segment is %v old, want %v", age, c.want)
			}
			w.Roll() // records are as old as they are, not as the seal
			for keep, want := range map[time.Duration]record.Offset{c.want: 1, c.want + time.Second: 0} {
				got, err := s.Expire(context.Background(), storage.ExpireRequest{
					Partition: storagetest.Part(), Instance: "core4", RetentionTime: keep, RetentionBytes: -1, Limit: 1,
				})
				if err != nil || got != want {
					t.Errorf("retention.time=%v deletes up to %d, %v, want %d", keep, got, err, want)
				}
			}
		})
	}
}

func TestMergedSegmentHasTheAgeOfItsYoungestPart(t *testing.T) {
	dir, part := t.TempDir(), storagetest.Part()
	clock := &handClock{wall: time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)}
	var s *filelog.Store
	restartADayLater := func() (*storagetest.Writer, storage.Opened) {
		var err error
		if s, err = filelog.New(filelog.Options{Data: dir, Clock: clock}); err != nil {
			t.Fatal(err)
		}
		clock.wall, clock.elapsed = clock.wall.AddDate(0, 0, 1), clock.elapsed+24*time.Hour
		return storagetest.NewWriter(t, s, storagetest.Creating(part, "core"))
	}
	for range 2 {
		w, _ := restartADayLater()
		w.Append("x")
		w.Roll()
		stop(t, s)
	}
	restartADayLater()
	lent, err := s.Scratch(t.Context(), storage.ScratchRequest{Partition: part, Instance: "core"})
	if err != nil {
		t.Fatal(err)
	}
	file := lent.(*filelog.Lent).VFS()
	_, err = file.WriteAt(record.Gap(0, 2, 1), 0)
	info, _ := file.Stat() // Swap refuses a wrong result
	merged := storage.Segment{Next: 2, Size: info.Size, MaxTimestamp: -1}
	err = errors.Join(err, lent.Close(),
		s.Swap(t.Context(), storage.SwapRequest{Partition: part, Instance: "core", Segment: merged, Dev: info.Dev, Ino: info.Ino}))
	stop(t, s)
	_, opened := restartADayLater()
	defer stop(t, s)
	if err != nil || len(opened.Sealed) != 1 || opened.Ages[0] != 48*time.Hour {
		t.Errorf("segments %v with the ages %v; %v", opened.Sealed, opened.Ages, err)
	}
}
