package crashfs_test

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/internal/system/vfs/crashfs"
)

const block = 4096

func writeAt(f vfs.File, text string, off int64) error {
	_, err := f.WriteAt([]byte(text), off)
	return err
}

func expectErrors(t *testing.T, want error, errs ...error) {
	t.Helper()
	for i, err := range errs {
		if !errors.Is(err, want) {
			t.Errorf("call %d returned %v, want %v", i, err, want)
		}
	}
}

func TestUnsyncedWritesSurviveTheProcessButNotAPowerLoss(t *testing.T) {
	d := crashfs.NewDisk(crashfs.DiskOptions{})
	expect := func(m vfs.FS, want string, booted bool) {
		t.Helper()
		info, err := m.Stat("/f")
		must(t, err)
		if got := read(t, m, "/f"); got != want || info.Booted != booted {
			t.Errorf("the file has %q and Booted %v, want %q and %v", got, info.Booted, want, booted)
		}
	}
	m := d.Mount()
	f := create(t, m, "/f", "old")
	must(t, writeAt(f, "new", 3))
	m.Close()
	expectErrors(t, crashfs.ErrGone, f.Sync(), writeAt(f, "x", 0), m.Remove("/f"))
	m = d.Mount()
	expect(m, "oldnew", true)
	d.PowerLoss(crashfs.Nothing)
	expectErrors(t, crashfs.ErrGone, m.Remove("/f"))
	expect(d.Mount(), "old", false)
}

func TestFullDiskRefusesOnlyNewBlocks(t *testing.T) {
	d := crashfs.NewDisk(crashfs.DiskOptions{Bytes: 100 * block})
	m, other := d.Mount(), d.Mount()
	expectFree := func(blocks int64) {
		t.Helper()
		if v, err := m.Volume("/"); err != nil || v != (vfs.Volume{Size: 100 * block, Free: blocks * block}) {
			t.Errorf("the volume is %+v (%v), want %d free blocks", v, err, blocks)
		}
	}
	f := create(t, m, "/f", "old")
	must(t, f.Preallocate(0, 2*block), other.Allocate(create(t, other, "/reserve", ""), 10*block))
	free := d.Fill(0)
	must(t, writeAt(f, "new", 0), writeAt(f, "preallocated", block), f.Sync(), m.Probe(f))
	n, err := f.WriteAt([]byte("short"), 2*block-2)
	if n != 2 {
		t.Errorf("%d bytes were written, want 2", n)
	}
	expectErrors(t, syscall.ENOSPC, err, f.Preallocate(0, 3*block), m.Allocate(f, 3*block), m.Mkdir("/d"))
	must(t, m.Remove("/reserve"))
	expectFree(0) // the file is open
	other.Close()
	expectFree(10)
	must(t, f.Truncate(1))
	expectFree(11)
	d.PowerLoss(crashfs.Everything)
	m = d.Mount()
	expectFree(11)
	free()
	expectFree(98)
}

func TestFreezeBlocksChangesUntilTheLastThaw(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := crashfs.NewDisk(crashfs.DiskOptions{})
		m, dying := d.Mount(), d.Mount()
		f := create(t, m, "/f", "old")
		first, second := d.Freeze(), d.Freeze()
		results := make(chan error, 4)
		var calls sync.WaitGroup
		defer calls.Wait()
		calls.Go(func() { results <- writeAt(f, "new", 0) })
		calls.Go(func() { results <- f.Sync() })
		calls.Go(func() { results <- m.Probe(f) })
		calls.Go(func() { results <- dying.Remove("/f") })
		first()
		synctest.Wait()
		if got := read(t, m, "/f"); got != "old" || len(results) > 0 {
			t.Errorf("the file has %q, and %d calls have returned", got, len(results))
		}
		dying.Close()
		expectErrors(t, crashfs.ErrGone, <-results)
		second()
		must(t, <-results, <-results, <-results)
	})
}

func TestSyncTakesItsTimeAndLeavesOutLaterWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := crashfs.NewDisk(crashfs.DiskOptions{SyncTime: time.Second})
		f := create(t, d.Mount(), "/f", "")
		must(t, writeAt(f, "before", 0))
		begin := time.Now()
		var syncs sync.WaitGroup
		for range 2 {
			syncs.Go(func() { expectErrors(t, nil, f.Sync()) })
		}
		synctest.Wait()
		must(t, writeAt(f, "during", 6))
		syncs.Wait()
		d.PowerLoss(crashfs.Nothing)
		if got := read(t, d.Mount(), "/f"); got != "before" || time.Since(begin) != time.Second {
			t.Errorf("the file has %q after %v", got, time.Since(begin))
		}
	})
}

func TestPathFollowsRenames(t *testing.T) {
	m := crashfs.NewDisk(crashfs.DiskOptions{}).Mount()
	must(t, m.Mkdir("/a"))
	f := create(t, m, "/a/f", "").(interface{ Path() string })
	must(t, m.Rename("/a/f", "/a/g"), m.Rename("/a", "/b"))
	renamed := f.Path()
	must(t, m.RemoveAll("/b"))
	if renamed != "/b/g" || f.Path() != "" {
		t.Errorf("the path is %q, and %q after the removal", renamed, f.Path())
	}
}

func TestFileOfSeveralBlocksBehavesLikeASlice(t *testing.T) {
	for seed := range uint64(seeds) {
		dice := rand.New(rand.NewPCG(seed, 0))
		nearBoundary := func() int { return max(1, dice.IntN(4)*block+dice.IntN(3)-1) }
		d := crashfs.NewDisk(crashfs.DiskOptions{})
		f := create(t, d.Mount(), "/f", "")
		var want, synced []byte
		grow := func(size int) { want = append(want, make([]byte, max(0, size-len(want)))...) }
		for step := range byte(12) {
			off := nearBoundary()
			switch dice.IntN(4) {
			case 0:
				must(t, f.Truncate(int64(off)))
				grow(off)
				want = want[:off]
			case 1:
				must(t, f.Sync())
				synced = bytes.Clone(want)
			default:
				text := bytes.Repeat([]byte{step + 1}, nearBoundary())
				must(t, writeAt(f, string(text), int64(off)))
				grow(off + len(text))
				copy(want[off:], text)
			}
		}
		before := read(t, d.Mount(), "/f")
		d.PowerLoss(crashfs.Nothing)
		if before != string(want) || read(t, d.Mount(), "/f") != string(synced) {
			t.Fatalf("seed %d: the content differs", seed)
		}
	}
}

func TestFreezeAtBlocksTheChosenChange(t *testing.T) {
	disk := crashfs.NewDisk(crashfs.DiskOptions{})
	mount := disk.Mount()
	frozen, thaw := disk.FreezeAt(2)
	done := make(chan error)
	go func() { done <- errors.Join(mount.Mkdir("/first"), mount.Mkdir("/second")) }()
	<-frozen
	if entries, err := mount.ReadDir("/"); err != nil || len(entries) != 1 {
		t.Errorf("the frozen disk has %v, %v", entries, err)
	}
	thaw()
	if err := <-done; err != nil {
		t.Error(err)
	}
}
