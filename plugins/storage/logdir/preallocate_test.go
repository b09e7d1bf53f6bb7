package logdir_test

import (
	"context"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/internal/system/vfs/faultfs"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

const (
	roomy = 64 << 20 // a segment with room for every step
	// slack is what a file system may take beyond a small file's end for itself.
	slack = 128 << 10
)

// beyond tells how many bytes the first segment of the bench's partition n takes beyond its end.
func (b *bench) beyond(n int) int64 {
	b.t.Helper()
	info := b.first(n)
	return info.Blocks - info.Size
}

// first tells about the first segment of partition n.
func (b *bench) first(n int) vfs.Info {
	b.t.Helper()
	p := part
	p.ID = partition.ID(n)
	info, err := vfs.OS().Stat(filepath.Join(b.data, "logs", p.String(), "00000000000000000000.log"))
	if err != nil {
		b.t.Fatal(err)
	}
	return info
}

const (
	large    = 4 << 20
	aheadMin = 512 << 10 // what a segment with a record of that size has beyond its end, at least
)

// mustBeAhead has logs whose active segment holds blocks beyond its end.
func (b *bench) mustBeAhead(logs ...*logdir.Log) {
	b.t.Helper()
	for i, l := range logs {
		for _, v := range behind() {
			mustAdd(b.t, l, v)
		}
		if got := b.beyond(i); got < aheadMin {
			b.t.Fatalf("%d bytes are preallocated", got)
		}
	}
}

// behind is what a log holds after mustBeAhead and some more.
func behind(more ...string) []string {
	return append([]string{"a", strings.Repeat("x", large), "b"}, more...)
}

func TestPreallocatedBlocksAreReleased(t *testing.T) {
	for name, end := range map[string]func(*bench, *logdir.Log) error{
		"at seal": func(b *bench, l *logdir.Log) error {
			eventually(b.t, "it is rolled", func() bool { // which does nothing when another call seems to be under way
				return l.RollAged(context.Background()) == nil && l.Stats().Segments == 2
			})
			return nil
		},
		"at close": func(_ *bench, l *logdir.Log) error { return l.Close(context.Background()) },
		"at park": func(b *bench, _ *logdir.Log) error {
			for n := 1; n < 3; n++ {
				p := part
				p.ID = partition.ID(n)
				other, _, err := b.dir.Open(context.Background(), p, logdir.OpenOptions{Create: true, Settings: logdir.Settings{SegmentBytes: roomy}})
				if err != nil {
					return err
				}
				mustAdd(b.t, other, "x")
			}
			return nil
		},
		"when the core was killed": func(b *bench, _ *logdir.Log) error {
			b.end()
			b.dir = logdir.NewDir(logdir.Options{FS: b.fs, Instance: "core-2", Budget: logdir.NewBudget(2)})
			b.restartStore()
			b.runDir()
			if b.beyond(0) < aheadMin {
				b.t.Fatal("a death gives nothing back")
			}
			b.openMany(1, false, logdir.Settings{SegmentBytes: roomy})
			return nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			b := newBench(t)
			l := b.openMany(1, true, logdir.Settings{SegmentBytes: roomy, SegmentTime: 1})[0]
			b.mustBeAhead(l)
			size := l.Stats().Bytes
			if err := end(b, l); err != nil {
				t.Fatal(err)
			}
			if got := b.beyond(0); got > slack {
				t.Errorf("%d bytes are still there", got)
			}
			if got := b.first(0).Size; got != size {
				t.Errorf("the file has %d bytes, the log %d", got, size)
			}
		})
	}
}

func TestTruncateAtEndOfPreallocatedLogKeepsRecords(t *testing.T) {
	b := newBench(t)
	l := b.open(true, roomy)
	b.mustBeAhead(l)
	if err := l.Truncate(context.Background(), l.End(), 2); err != nil {
		t.Fatal(err)
	}
	mustAdd(t, l, "c")
	want(t, read(t, l, 0), behind("c")...)
}

func TestBlocksThatCannotBeReleasedDoNotPreventARoll(t *testing.T) {
	b := newBench(t)
	l := b.open(true, roomy)
	b.mustBeAhead(l)
	b.fs.Inject(faultfs.Fault{Match: faultfs.On(faultfs.Truncate, "*.log"), Err: syscall.EIO})
	noError(t, l.Roll(t.Context()))
	mustAdd(t, l, "c")
	want(t, read(t, l, 0), behind("c")...)
}

func TestPreallocationGrowsUpToSegmentSize(t *testing.T) {
	b := newBench(t)
	const segment = 5 << 20
	l := b.open(true, segment)
	value := string(make([]byte, 256<<10))
	for l.Stats().Segments == 1 {
		mustAdd(t, l, value)
	}
	at, step := int64(0), int64(0)
	for _, c := range b.fs.Calls(faultfs.On(faultfs.Preallocate, "00000000000000000000.log")) {
		if c.Off < at || int64(c.Len) <= step && c.Off+int64(c.Len) != segment {
			t.Errorf("asked for %d+%d after a step of %d that ended at %d", c.Off, c.Len, step, at)
		}
		at, step = c.Off+int64(c.Len), int64(c.Len)
	}
	if at != segment {
		t.Errorf("blocks end at %d, the segment at %d", at, segment)
	}
}

func TestRefusedPreallocationIsNoError(t *testing.T) {
	for _, refusal := range []error{syscall.EOPNOTSUPP, syscall.ENOSPC, syscall.EDQUOT, syscall.EIO} {
		t.Run(refusal.Error(), func(t *testing.T) {
			b := newBench(t)
			l := b.open(true, roomy)
			// After: a part may have been given all the same.
			b.fs.Inject(faultfs.Fault{Match: faultfs.On(faultfs.Preallocate, ""), Times: -1, Err: refusal, After: true})
			for _, v := range behind() {
				mustAdd(t, l, v)
			}
			want(t, read(t, l, 0), behind()...)
			full := refusal == syscall.ENOSPC || refusal == syscall.EDQUOT
			if got := b.beyond(0); full && got > slack {
				t.Errorf("a full disk has %d bytes less", got)
			}
			if n := len(b.fs.Calls(faultfs.On(faultfs.Preallocate, ""))); n != 1 {
				t.Errorf("asked %d times", n)
			}
		})
	}
}

func TestFullDiskReclaimsPreallocationOfOtherLogs(t *testing.T) {
	b := newBench(t)
	logs := b.openMany(2, true, logdir.Settings{SegmentBytes: roomy})
	b.mustBeAhead(logs...)
	b.fs.Inject(faultfs.Fault{Match: faultfs.On(faultfs.Write, "*.log"), Err: syscall.ENOSPC, Short: 10})
	if err := add(logs[1], "c"); err == nil {
		t.Fatal("the disk was not full")
	}
	eventually(t, "the other one's blocks are given back", func() bool { return b.beyond(0) <= slack })
	eventually(t, "records are taken again", func() bool { return add(logs[0], "c") == nil })
	want(t, read(t, logs[0], 0), behind("c")...)
}

// Otherwise, thousands of small partitions would fill the disk with unused preallocated blocks.
func TestPreallocationOfSmallLogIsProportionalToItsSize(t *testing.T) {
	b := newBench(t)
	l := b.open(true, roomy)
	for size := int64(0); size < 1<<20; size = l.Stats().Bytes {
		mustAdd(t, l, strings.Repeat("x", 500))
		const block = 4096
		whole := (l.Stats().Bytes + block - 1) / block * block
		if got := b.first(0).Blocks; got > 2*whole+slack/2 || size < 2000 && got > whole {
			t.Fatalf("%d bytes on the disk for %d of records", got, l.Stats().Bytes)
		}
	}
}

func TestIdlePartitionReleasesBlocks(t *testing.T) {
	b := newBench(t)
	l := b.openMany(1, true, logdir.Settings{SegmentBytes: roomy})[0]
	b.mustBeAhead(l)
	b.dir.GiveIdleBack(time.Now().Add(logdir.AheadIdle / 2))
	if got := b.beyond(0); got < aheadMin {
		t.Errorf("%d bytes are ahead of a partition that was written just now", got)
	}
	b.dir.GiveIdleBack(time.Now().Add(logdir.AheadIdle))
	if file, log := b.first(0), l.Stats().Bytes; file.Size != log || file.Blocks-file.Size > slack {
		t.Errorf("%+v for a log of %d bytes", file, log)
	}
	mustAdd(t, l, "c")
	want(t, read(t, l, 0), behind("c")...)
}
