package logdir_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/internal/system/vfs/faultfs"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/filelog"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/kafkalog"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// only returns a function for Replace that writes these batches.
func only(batches ...[]byte) func(io.Writer) error {
	return func(w io.Writer) error {
		_, err := w.Write(slices.Concat(batches...))
		return err
	}
}

// clean replaces the two sealed segments by one with their second and their last batch.
func (f *follower) clean() error {
	return f.log.Replace(f.t.Context(), 0, 12, only(f.batches[1], f.batches[5]))
}

// wantCleaned checks from every offset whether the log is as after clean, or as before.
func (f *follower) wantCleaned(cleaned bool) {
	f.t.Helper()
	for off := range record.Offset(18) {
		var values []string
		for o := off; o < 18; o++ {
			if !cleaned || o/2 == 1 || o >= 10 {
				values = append(values, fmt.Sprintf("%02d@%d", o, record.Batch(f.batches[o/2]).Epoch()))
			}
		}
		got := slices.DeleteFunc(read(f.t, f.log, off), func(v string) bool { return v < fmt.Sprintf("%02d", off) })
		want(f.t, got, values...)
	}
}

func TestReplaceFillsTheOffsetsOfEachEpochAndMovesReaders(t *testing.T) {
	f := newFollower(t)
	r, err := f.log.NewReader(t.Context(), 2)
	noError(t, err)
	e, err := f.log.Extent(t.Context(), 6, 8, 1)
	noError(t, err)
	youngest := f.log.Segments()[1].Last
	noError(t, f.log.Replace(t.Context(), 6, 12, func(w io.Writer) error { e.Release(); return only(f.batches[3:6]...)(w) }))
	noError(t, f.clean())
	if _, err := r.Next(t.Context(), 18); !errors.Is(err, logio.ErrMoved) {
		t.Errorf("a reader inside the old segment got %v", err)
	}
	content, err := os.ReadFile(f.segmentPath(0))
	if !slices.Equal(content, slices.Concat(record.Gap(0, 2, 1), f.batches[1], record.Gap(4, 8, 1), record.Gap(8, 10, 2), f.batches[5])) {
		t.Errorf("the new segment has %d bytes: %v", len(content), err)
	}
	if all := f.log.Segments(); len(all) != 2 || all[0].Bytes != int64(len(content)) || !all[0].Last.Equal(youngest) {
		t.Errorf("segments %+v", all)
	}
	f.wantCleaned(true)
	f.log.CheckFiles(t.Context())
	if missing := f.log.MissingFile(); missing != nil {
		t.Error(missing)
	}
	f.restartCore()
	f.log = f.open(false, 300)
	f.wantCleaned(true)
}

func TestReplaceKeepsTheBytesOfAnExtentThatIsBeingSent(t *testing.T) {
	f := newFollower(t)
	e, err := f.log.Extent(t.Context(), 0, 2, 1)
	noError(t, err)
	defer e.Release()
	noError(t, f.clean())
	if got, err := io.ReadAll(e.Reader()); !slices.Equal(got, f.batches[0]) {
		t.Errorf("the extent has changed: %v", err)
	}
}

func TestReplaceThatFailsLeavesTheLogAndTheDirectoryUsable(t *testing.T) {
	f := newFollower(t)
	damaged, otherEpoch := slices.Clone(f.batches[1]), record.Batch(slices.Clone(f.batches[1]))
	damaged[70]++
	otherEpoch.SetEpoch(2)
	for name, c := range map[string]struct {
		base, next record.Offset
		write      func(io.Writer) error
		want       error
	}{
		"inside a segment":    {2, 12, only(), logio.ErrMoved},
		"the active segment":  {6, 18, only(), logio.ErrMoved},
		"a damaged batch":     {0, 6, only(damaged), record.ErrCRC},
		"a part of a batch":   {0, 6, only(damaged[:70]), record.ErrShort},
		"another epoch":       {0, 6, only(otherEpoch), kafkalog.ErrEpoch},
		"the wrong order":     {0, 6, only(f.batches[1], f.batches[0]), kafkalog.ErrBase},
		"a batch beyond next": {0, 6, only(f.batches[3]), kafkalog.ErrBase},
		"the caller fails":    {0, 6, func(io.Writer) error { return io.ErrNoProgress }, io.ErrNoProgress},
	} {
		if err := f.log.Replace(t.Context(), c.base, c.next, c.write); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
	for _, op := range []faultfs.Op{faultfs.Create, faultfs.Write, faultfs.Sync, faultfs.Rename} {
		f.fs.Inject(faultfs.Fault{Match: faultfs.On(op, "scratch.tmp"), Err: syscall.ENOSPC})
		if _, full := errors.AsType[*logio.FullError](f.clean()); !full || f.dir.Healthy() != nil || f.killed > 0 {
			t.Errorf("full disk at %v: reported %v, directory %v, %d kills", op, full, f.dir.Healthy(), f.killed)
		}
		if info, err := os.Stat(filepath.Join(filepath.Dir(f.segmentPath(0)), "scratch.tmp")); err == nil && info.Size() > 0 {
			t.Errorf("full disk at %v: the copy keeps %d bytes", op, info.Size())
		}
	}
	f.wantCleaned(false)
	noError(t, f.clean())
}

func TestReplaceGivesWayToOtherChangesOfItsSegments(t *testing.T) {
	for name, change := range map[string]func(f *follower) error{
		"trim": func(f *follower) error { _, err := f.log.Trim(t.Context(), 6); return err },
		"cut":  func(f *follower) error { return f.log.CutBack(t.Context(), 14) },
		"new plugin": func(f *follower) error {
			f.restartStore()
			return nil
		},
	} {
		f := newFollower(t)
		if err := f.log.Replace(t.Context(), 0, 12, func(io.Writer) error { return change(f) }); !errors.Is(err, logio.ErrMoved) {
			t.Errorf("%s: %v", name, err)
		}
		want(t, read(t, f.log, 6)[:1], "06@1")
	}
}

func TestReplaceWithUnknownOutcomeFollowsTheNextPlugin(t *testing.T) {
	for _, parked := range []bool{false, true} {
		for name, c := range map[string]struct {
			fault   faultfs.Fault
			cleaned bool
		}{
			"before the commit":  {faultfs.Fault{Match: faultfs.On(faultfs.Rename, "*.swap")}, false},
			"at the commit":      {faultfs.Fault{Match: faultfs.On(faultfs.Rename, "*.swap"), After: true}, true},
			"among the removals": {faultfs.Fault{Match: faultfs.On(faultfs.Remove, "*06.log"), After: true}, true},
		} {
			t.Run(fmt.Sprint(name, "/parked=", parked), func(t *testing.T) {
				f := newFollower(t)
				if parked {
					f.evictFiles()
				}
				c.fault.Err = syscall.EIO
				f.fs.Inject(c.fault)
				if err := f.clean(); !errors.Is(err, logio.ErrNoStore) {
					t.Fatal(err)
				}
				f.restartStore()
				f.wantCleaned(c.cleaned)
				noError(t, f.clean())
				f.wantCleaned(true)
			})
		}
	}
}

// overtaken is a store whose next Locate arrives after a swap, while the core has not got the answer to that.
type overtaken struct {
	*filelog.Store
	swapped, located chan struct{}
	once             *sync.Once
}

func (s overtaken) Swap(ctx context.Context, r storage.SwapRequest) error {
	err := s.Store.Swap(ctx, r)
	close(s.swapped)
	<-s.located
	return err
}

func (s overtaken) Locate(ctx context.Context, r storage.LocateRequest) (storage.Extent, error) {
	defer s.once.Do(func() { close(s.located) })
	return s.Store.Locate(ctx, r)
}

func TestLookupDuringASwapDoesNotUseOldPositionsInTheNewFile(t *testing.T) {
	f := newFollower(t)
	f.evictFiles()
	s := overtaken{f.freshStore(), make(chan struct{}), make(chan struct{}), new(sync.Once)}
	noError(t, f.dir.Attach(t.Context(), &logdir.Plugin{Store: s, Kill: func(error) {}}))
	var cleaner sync.WaitGroup
	defer cleaner.Wait()
	defer s.once.Do(func() { close(s.located) })
	cleaner.Go(func() {
		if err := f.log.Replace(t.Context(), 0, 6, only(f.batches[2])); err != nil {
			t.Error(err)
		}
	})
	<-s.swapped
	e, err := f.log.Extent(t.Context(), 4, 6, 1<<20)
	noError(t, err)
	defer e.Release()
	if got, err := io.ReadAll(e.Reader()); !slices.Equal(got, f.batches[2]) {
		t.Errorf("read %d bytes: %v", len(got), err)
	}
}

func TestReadersFindEveryKeptRecordWhileSegmentsAreReplaced(t *testing.T) {
	b := newBench(t)
	l := b.open(true, 150<<10)
	var batches [][]byte
	for i := range 120 {
		g := group(l, fmt.Sprint(i, strings.Repeat(" ", 10<<10)))
		noError(t, l.Append(t.Context(), g))
		batches = append(batches, g.Bytes)
	}
	var readers sync.WaitGroup
	var done atomic.Bool
	for range 2 {
		readers.Go(func() {
			for off := record.Offset(0); !done.Load(); off = (off + 14) % 120 {
				r, err := l.NewReader(t.Context(), off)
				var got record.Batch
				if err == nil {
					got, err = r.Next(t.Context(), 120)
				}
				if !errors.Is(err, logio.ErrMoved) && !slices.Equal(got, batches[off]) {
					t.Errorf("offset %d: %d bytes, %v", off, len(got), err)
					return
				}
			}
		})
	}
	for all := l.Segments(); len(all) > 2; all = l.Segments() {
		var even [][]byte
		for off := record.Offset(0); off < all[1].Next; off += 2 {
			even = append(even, batches[off])
		}
		if err := l.Replace(t.Context(), 0, all[1].Next, only(even...)); err != nil {
			t.Error(err)
			break
		}
	}
	done.Store(true)
	readers.Wait()
	noError(t, l.Close(t.Context()))
	b.stopStore()
	v := kafkalog.NewVerifier(kafkalog.VerifyOptions{}, func(f kafkalog.Finding) { t.Error(f) })
	open := func(name string) io.Reader {
		content, err := os.ReadFile(filepath.Join(filepath.Dir(b.segmentPath(0)), name))
		if err != nil || len(content) == 0 {
			t.Fatalf("%s is empty: %v", name, err)
		}
		return strings.NewReader(string(content))
	}
	v.Epochs([]byte("0\n1\n0 0\n"))
	noError(t, v.Segment(kafkalog.Segment{
		Log: open(kafkalog.SegmentName(0)), Size: fileSize(t, b.segmentPath(0)), Index: open(kafkalog.IndexName(0)), TimeIndex: open(kafkalog.TimeIndexName(0)),
	}))
}

func TestReplaceFillsTheGapsOfAnAdoptedLog(t *testing.T) {
	b := newBench(t)
	l := b.adoptGaps()
	noError(t, l.Replace(t.Context(), 0, 60, only(sparse(5, 6, 5), sparse(31, 40, 32))))
	noError(t, l.Close(t.Context()))
	b.restartCore()
	want(t, read(t, b.open(false, 1<<20), 0), "v5", "v32", "v60", "v70")
}

func TestReplaceRepairsASegmentThatWasSealedWithDamage(t *testing.T) {
	f := newFollower(t)
	f.flip(12, 8)
	noError(t, f.log.Roll(t.Context()))
	noError(t, f.log.Replace(t.Context(), 12, 18, only(f.batches[6:]...)))
	checkpoint := filepath.Join(f.data, "logs", kafkalog.RecoveryPointCheckpointName)
	eventually(t, "the recovery point passes the segment", func() bool {
		text, _ := os.ReadFile(checkpoint) // it is missing at first
		return strings.Contains(string(text), "t 0 18\n")
	})
	f.wantCleaned(false)
}
