package logdir_test

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/vfs"
	"github.com/trunkline-mq/trunkline/internal/vfs/faultfs"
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

// mustBeAhead has logs whose active segment holds blocks beyond its end, and filler.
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

func TestBlocksAheadAreGivenBack(t *testing.T) {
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
			if got := b.first(0).Size; got <= size {
				t.Errorf("%d bytes, no longer than the log", got)
			}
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

// TestSmallGroupsGrowTheFileSeldom: a sync of a file that grows has more to do.
func TestSmallGroupsGrowTheFileSeldom(t *testing.T) {
	b := newBench(t)
	l := b.open(true, roomy)
	grown, size := 0, int64(0)
	var values []string
	for i := range 1000 {
		values = append(values, fmt.Sprint(i))
		mustAdd(t, l, values[i])
		if now := b.first(0).Size; now != size {
			grown, size = grown+1, now
		}
	}
	if grown > 10 {
		t.Errorf("the file grew %d times", grown)
	}
	if log := l.Stats().Bytes; size > 2*log+4096 {
		t.Errorf("%d bytes for a log of %d", size, log)
	}
	mustAdd(t, l, strings.Repeat("x", 1<<20))
	if file, log := b.first(0).Size, l.Stats().Bytes; file != log {
		t.Errorf("%d bytes behind a large group, which is not worth it", file-log)
	}
	want(t, read(t, l, 0)[:1000], values...)
}

func TestALogIsCutWhereItEnds(t *testing.T) {
	b := newBench(t)
	l := b.open(true, roomy)
	b.mustBeAhead(l)
	if err := l.Truncate(context.Background(), l.End(), 2); err != nil {
		t.Fatal(err)
	}
	mustAdd(t, l, "c")
	want(t, read(t, l, 0), behind("c")...)
}

func TestFillerThatFindsNoRoomIsNoError(t *testing.T) {
	b := newBench(t)
	l := b.open(true, roomy)
	mustAdd(t, l, "a")
	isFiller := func(c faultfs.Call) bool { return faultfs.On(faultfs.Write, "*.log")(c) && c.Off+int64(c.Len) == 4096 }
	b.fs.Inject(faultfs.Fault{Match: isFiller, Times: 2, Err: syscall.ENOSPC, Short: 100})
	for _, v := range []string{"b", "c", "d"} {
		mustAdd(t, l, v)
		if v != "d" && b.first(0).Size != l.Stats().Bytes {
			t.Errorf("part of the filler is left behind %q", v)
		}
	}
	if n := len(b.fs.Calls(isFiller)); n != 3 {
		t.Errorf("filler was written %d times", n)
	}
	want(t, read(t, l, 0), "a", "b", "c", "d")
}

// TestFillerIsGoneForGoodBeforeASegmentIsSealed: a cut that is not synced comes back after a power loss.
func TestFillerIsGoneForGoodBeforeASegmentIsSealed(t *testing.T) {
	b := newBench(t)
	l := b.openMany(1, true, logdir.Settings{SegmentBytes: roomy, SegmentTime: 1})[0]
	b.mustBeAhead(l)
	b.fs.Inject(faultfs.Fault{Match: faultfs.On(faultfs.Sync, "*.log"), Err: syscall.EIO}) // all of the log is synced
	eventually(t, "the segment is to be sealed", func() bool { return l.RollAged(context.Background()) != nil })
	if err := l.RollAged(context.Background()); !errors.Is(err, logdir.ErrFenced) || l.Stats().Segments > 1 {
		t.Errorf("the second try: %v, %+v", err, l.Stats())
	}
	if err := add(l, "c"); !errors.Is(err, logdir.ErrFenced) {
		t.Errorf("after a failed sync: %v", err)
	}
	b.restartStore()
	mustAdd(t, l, "d")
	want(t, read(t, l, 0), behind("d")...)
}

// TestFillerThatCannotBeCutOffIsFoundByRecovery: a store would refuse to seal the segment, and the partition would stay down.
func TestFillerThatCannotBeCutOffIsFoundByRecovery(t *testing.T) {
	b := newBench(t)
	l := b.openMany(1, true, logdir.Settings{SegmentBytes: roomy, SegmentTime: 1})[0]
	b.mustBeAhead(l)
	b.fs.Inject(faultfs.Fault{Match: faultfs.On(faultfs.Truncate, "*.log"), Err: syscall.EIO})
	eventually(t, "the segment is to be sealed", func() bool { return l.RollAged(context.Background()) != nil })
	if err := add(l, "c"); !errors.Is(err, logdir.ErrFenced) {
		t.Errorf("after a failed cut: %v", err)
	}
	b.restartStore()
	mustAdd(t, l, "d")
	want(t, read(t, l, 0), behind("d")...)
}

// slowCut holds the next truncation up, once it is armed.
type slowCut struct {
	vfs.FS
	armed       atomic.Bool
	begun, goOn chan struct{}
}

func (s *slowCut) Reopen(f vfs.File) (vfs.File, error) {
	g, err := s.FS.Reopen(f)
	return slowlyCut{g, s}, err
}

type slowlyCut struct {
	vfs.File
	fs *slowCut
}

func (f slowlyCut) Truncate(size int64) error {
	if f.fs.armed.CompareAndSwap(true, false) {
		close(f.fs.begun)
		<-f.fs.goOn
	}
	return f.File.Truncate(size)
}

// TestARollWaitsForWhoTakesFillerOff: a store refuses to seal a segment that is too long, and the partition would stay down.
func TestARollWaitsForWhoTakesFillerOff(t *testing.T) {
	s := &slowCut{FS: vfs.OS(), begun: make(chan struct{}), goOn: make(chan struct{})}
	b := &bench{t: t, data: t.TempDir(), fs: faultfs.New(s)}
	b.dir = logdir.NewDir(logdir.Options{FS: b.fs, Instance: "core-1", Budget: logdir.NewBudget(4)})
	b.restartStore()
	b.runDir()
	t.Cleanup(func() { b.end(); _ = b.dir.Close(); b.stopStore() })
	l := b.openMany(1, true, logdir.Settings{SegmentBytes: roomy, SegmentTime: 1})[0]
	b.mustBeAhead(l)
	s.armed.Store(true)
	altered, rolled := make(chan error, 1), make(chan error, 1)
	go func() {
		altered <- l.Alter(logdir.Settings{SegmentBytes: roomy, SegmentTime: 1, Sync: logdir.Sync{Mode: logdir.SyncNever}})
	}()
	<-s.begun
	go func() { rolled <- l.RollAged(context.Background()) }()
	select {
	case err := <-rolled:
		t.Errorf("rolled beside it: %v", err)
	case <-time.After(50 * time.Millisecond): // it waits, as far as one can see
	}
	close(s.goOn)
	if err := errors.Join(<-altered, <-rolled); err != nil {
		t.Fatal(err)
	}
	mustAdd(t, l, "c")
	want(t, read(t, l, 0), behind("c")...)
}

func TestALogThatIsNoLongerSyncedHasNoFiller(t *testing.T) {
	lazy := logdir.Settings{SegmentBytes: roomy, Sync: logdir.Sync{Mode: logdir.SyncNever}}
	b := newBench(t)
	l := b.open(true, roomy)
	b.mustBeAhead(l)
	stop, written := make(chan struct{}), make(chan error, 1)
	go func() {
		for {
			select {
			case <-stop:
				written <- nil
				return
			default:
			}
			if err := add(l, "more"); err != nil {
				written <- err
				return
			}
		}
	}()
	eventually(t, "the writer is at work", func() bool { return l.End() > 50 })
	if err := l.Alter(lazy); err != nil {
		t.Fatal(err)
	}
	at := l.End()
	eventually(t, "it goes on", func() bool { return l.End() > at })
	close(stop)
	if err := <-written; err != nil {
		t.Fatal(err)
	}
	if file, log := b.first(0).Size, l.Stats().Bytes; file != log {
		t.Errorf("%d bytes for a log of %d", file, log)
	}
	want(t, read(t, l, 0)[:3], behind()...)
}

func TestBlocksAheadGrowAndEndWithTheSegment(t *testing.T) {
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

func TestAFullDiskGetsBackWhatOthersHaveAhead(t *testing.T) {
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

// TestSmallPartitionsHoldNoMoreThanTheirBlocks: thousands of them would fill a disk with nothing.
func TestSmallPartitionsHoldNoMoreThanTheirBlocks(t *testing.T) {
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

func TestIdlePartitionGivesBlocksBack(t *testing.T) {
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

func TestMediumGroupsGetFillerOnlyInALoneLog(t *testing.T) {
	b := newBench(t)
	logs := b.openMany(2, true, logdir.Settings{SegmentBytes: roomy})
	fillerAfter := func(writers ...*logdir.Log) int64 {
		for range 12 {
			for _, l := range writers {
				mustAdd(t, l, strings.Repeat("v", 30_000))
			}
		}
		return b.first(0).Size - logs[0].Stats().Bytes
	}
	if got := fillerAfter(logs...); got != 0 {
		t.Errorf("%d bytes of filler beside another log", got)
	}
	if fillerAfter(logs[0]) == 0 {
		t.Error("a lone log has no filler")
	}
}
