package logdir_test

import (
	"context"
	"errors"
	"strings"
	"syscall"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/internal/system/vfs/faultfs"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestFullDiskIsADefiniteFailure(t *testing.T) {
	for _, errno := range []error{syscall.ENOSPC, syscall.EDQUOT, syscall.EFBIG} {
		t.Run(errno.Error(), func(t *testing.T) {
			b := newBench(t)
			l := b.open(true, 1<<20)
			mustAdd(t, l, "a")
			b.fs.Inject(faultfs.Fault{Match: faultfs.On(faultfs.Write, "*.log"), Err: errno, Short: 30})
			var full *logio.FullError
			if err := add(l, "lost"); !errors.As(err, &full) || !errors.Is(err, errno) {
				t.Fatalf("got %v", err)
			}
			eventually(t, "records are taken again", func() bool { return add(l, "b") == nil })
			want(t, read(t, l, 0), "a", "b")
		})
	}
}

func TestGroupInPartsIsWrittenWholeOrNotAtAll(t *testing.T) {
	b := newBench(t)
	l := b.open(true, 1<<20)
	b.fs.Inject(faultfs.Fault{Match: faultfs.On(faultfs.Write, "*.log"), Skip: 1, Err: syscall.ENOSPC, Short: 30})
	if err := addParts(l, "lost", "too", "and this"); !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("got %v", err)
	}
	values := []string{"a", strings.Repeat("b", 600<<10), "c", "d"}
	eventually(t, "records are taken again", func() bool { return addParts(l, values...) == nil })
	mustAdd(t, l, "e")
	for off := range values {
		want(t, read(t, l, record.Offset(off)), append(values[off:], "e")...)
	}
}

func TestUnknownOutcomeFencesTheDirectoryAndRecoveryCutsAtTheLastSync(t *testing.T) {
	faults := map[string]faultfs.Fault{
		"failed sync":             {Match: faultfs.On(faultfs.Sync, "*.log"), Err: syscall.EIO},
		"sync on a full disk":     {Match: faultfs.On(faultfs.Sync, "*.log"), Err: syscall.ENOSPC},
		"sync that was done":      {Match: faultfs.On(faultfs.Sync, "*.log"), Err: syscall.EIO, After: true},
		"failed write":            {Match: faultfs.On(faultfs.Write, "*.log"), Err: syscall.EIO, Short: 10},
		"canary":                  {Match: faultfs.On(faultfs.Probe, ""), Err: syscall.EROFS},
		"size that cannot be had": {Match: faultfs.On(faultfs.FileStat, "*.log"), Err: syscall.EIO},
	}
	for name, fault := range faults {
		t.Run(name, func(t *testing.T) {
			b := newBench(t)
			l := b.open(true, 1<<20)
			mustAdd(t, l, "a", "b")
			fenced := b.dir.Fenced()
			b.fs.Inject(fault)
			if err := add(l, "unknown"); !errors.Is(err, logio.ErrUnknown) {
				t.Fatalf("got %v", err)
			}
			select {
			case <-fenced:
			default:
				t.Fatal("directory is not fenced")
			}
			if err := add(l, "refused"); !errors.Is(err, logdir.ErrFenced) {
				t.Fatalf("append to a fenced directory: %v", err)
			}
			if b.dir.Healthy() == nil {
				t.Error("a fenced directory is called healthy")
			}
			b.fs.Clear()
			recovered := b.dir.Recovered()
			b.restartStore()
			<-recovered
			want(t, read(t, l, 0), "a", "b")
			mustAdd(t, l, "c")
			want(t, read(t, l, 0), "a", "b", "c")
		})
	}
}

func TestFailedCutAfterAFullDiskIsUnknown(t *testing.T) {
	for name, op := range map[string]faultfs.Op{"truncate": faultfs.Truncate, "sync": faultfs.Sync} {
		t.Run(name, func(t *testing.T) {
			b := newBench(t)
			l := b.open(true, 1<<20)
			mustAdd(t, l, "a")
			b.fs.Inject(faultfs.Fault{Match: faultfs.On(faultfs.Write, "*.log"), Err: syscall.ENOSPC, Short: 30})
			b.fs.Inject(faultfs.Fault{Match: faultfs.On(op, "*.log"), Err: syscall.EIO})
			if err := add(l, "unknown"); !errors.Is(err, logio.ErrUnknown) {
				t.Fatalf("got %v", err)
			}
		})
	}
}

func TestTwoFencesInARowTakeTheDirectoryOffline(t *testing.T) {
	b := newBench(t)
	l := b.open(true, 1<<20)
	for range 2 {
		b.fs.Inject(faultfs.Fault{Match: faultfs.On(faultfs.Sync, "*.log"), Err: syscall.EIO})
		if err := add(l, "x"); !errors.Is(err, logio.ErrUnknown) {
			t.Fatal(err)
		}
		if b.dir.Healthy() == nil {
			t.Fatal("healthy")
		}
		err := b.dir.Attach(context.Background(), &logdir.Plugin{Store: b.freshStore(), Kill: func(error) {}})
		if err != nil && !errors.Is(err, logdir.ErrOffline) {
			t.Fatal(err)
		}
	}
	if err := add(l, "x"); err == nil {
		t.Error("an offline directory takes records")
	}
}
