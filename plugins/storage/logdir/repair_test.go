package logdir_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/internal/system/vfs/faultfs"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/kafkalog"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// follower is a log with the segments 0, 6 and 12, and a copy of its nine batches that stands for the leader.
type follower struct {
	*bench
	log     *logdir.Log
	batches [][]byte
	fetched []record.Offset
}

func newFollower(t *testing.T) *follower {
	f := &follower{bench: newBench(t)}
	f.log = f.open(true, 300)
	addInEpochs(t, f.log, 1, 1, 1, 1, 2, 2, 2, 3, 3)
	r, err := f.log.NewReader(t.Context(), 0)
	noError(t, err)
	for range 9 {
		b, err := r.Next(t.Context(), f.log.End())
		noError(t, err)
		f.batches = append(f.batches, slices.Clone(b))
	}
	return f
}

func (f *follower) fetch(_ context.Context, from record.Offset) ([]byte, error) {
	f.fetched = append(f.fetched, from)
	return f.batches[from/2], nil
}

// damage returns the first damage that a reader finds from an offset on, or nil.
func (f *follower) damage(from record.Offset) (damage *logio.CorruptError) {
	f.t.Helper()
	r, err := f.log.NewReader(f.t.Context(), from)
	for err == nil {
		_, err = r.Next(f.t.Context(), f.log.End())
	}
	if !errors.As(err, &damage) && !errors.Is(err, logio.ErrEnd) {
		f.t.Fatal(err)
	}
	return damage
}

func (f *follower) flip(segment record.Offset, at int) {
	content, err := os.ReadFile(f.segmentPath(segment))
	noError(f.t, err)
	file, err := os.OpenFile(f.segmentPath(segment), os.O_WRONLY, 0) // the log would notice a file that is shorter for a moment
	noError(f.t, err)
	_, err = file.WriteAt([]byte{content[at] ^ 0x11}, int64(at))
	noError(f.t, errors.Join(err, file.Close()))
}

func (f *follower) wantIntact(segment record.Offset) {
	f.t.Helper()
	content, err := os.ReadFile(f.segmentPath(segment))
	if damage := f.damage(0); damage != nil || !bytes.HasPrefix(content, slices.Concat(f.batches[segment/2:][:3]...)) {
		f.t.Fatalf("segment %d is still damaged: %v, %v", segment, damage, err)
	}
}

func TestMendRestoresEveryByteAndFetchesOnlyItsBatch(t *testing.T) {
	f := newFollower(t)
	held, err := f.log.Extent(t.Context(), 12, 14, 1) // prevents parking: an open would quarantine the damaged log
	noError(t, err)
	defer held.Release()
	size := len(f.batches[0])
	for _, segment := range []record.Offset{6, 12} {
		for at := range 3 * size {
			f.flip(segment, at)
			damage := f.damage(0)
			if damage == nil { // readers do not check the leader epoch
				damage = &logio.CorruptError{Segment: segment}
			}
			f.fetched = nil
			noError(t, f.log.Mend(t.Context(), damage, f.fetch))
			if !slices.Equal(f.fetched, []record.Offset{segment + record.Offset(at/size*2)}) {
				t.Fatalf("byte %d of segment %d: fetched %v", at, segment, f.fetched)
			}
			f.wantIntact(segment)
		}
	}
}

func TestMendRestoresALostFileWhileAppendsContinue(t *testing.T) {
	for name, lose := range map[string]func(path string) error{
		"zeroed":    func(path string) error { return os.WriteFile(path, make([]byte, 249), 0o600) },
		"shortened": func(path string) error { return os.Truncate(path, 100) },
		"deleted":   os.Remove,
	} {
		for _, newPlugin := range []bool{false, true} {
			t.Run(fmt.Sprint(name, "/new plugin=", newPlugin), func(t *testing.T) {
				f := newFollower(t)
				f.restartCore()
				f.log = f.open(false, 300)
				noError(t, lose(f.segmentPath(6)))
				if newPlugin {
					f.restartStore()
				}
				noError(t, f.log.Mend(t.Context(), f.damage(9), func(ctx context.Context, from record.Offset) ([]byte, error) {
					addInEpochs(t, f.log, 4)
					return f.fetch(ctx, from)
				}))
				f.wantIntact(6)
				f.restartCore()
				f.log = f.open(false, 300)
				f.wantIntact(6)
			})
		}
	}
}

func TestMendReplacesADeletedFileThatIsStillOpen(t *testing.T) {
	f := newFollower(t)
	f.flip(6, 70)
	damage := f.damage(0)
	r, err := f.log.Extent(t.Context(), 6, 8, 1)
	noError(t, errors.Join(err, os.Remove(f.segmentPath(6))))
	noError(t, f.log.Mend(t.Context(), damage, f.fetch))
	r.Release()
	want(t, read(t, f.log, 6)[:1], "06@1")
}

func TestMendPassesDamageBelowTheLogStart(t *testing.T) {
	f := newFollower(t)
	_, err := f.log.Trim(t.Context(), 9)
	noError(t, err)
	f.flip(6, 240)
	damage := f.damage(9)
	f.flip(6, 70)
	noError(t, f.log.Mend(t.Context(), damage, f.fetch))
	f.flip(6, 70)
	if damage := f.damage(9); damage != nil {
		t.Error(damage)
	}
}

func TestMendReportsFailures(t *testing.T) {
	f := newFollower(t)
	f.flip(6, 70)
	damage := f.damage(0)
	diverged := record.Batch(slices.Clone(f.batches[3]))
	diverged.SetEpoch(9)
	for name, answer := range map[string][]byte{"nothing": nil, "a later batch": f.batches[4], "a part": f.batches[3][:70], "another epoch": diverged} {
		err := f.log.Mend(t.Context(), damage, func(context.Context, record.Offset) ([]byte, error) { return answer, nil })
		if err == nil || f.damage(0) == nil {
			t.Errorf("the leader sent %s: %v", name, err)
		}
	}
	err := f.log.Mend(t.Context(), damage, func(context.Context, record.Offset) ([]byte, error) { return nil, syscall.EPIPE })
	if !errors.Is(err, syscall.EPIPE) {
		t.Errorf("failed fetch: %v", err)
	}
	if err := f.log.Mend(t.Context(), &logio.CorruptError{Segment: 5}, f.fetch); !errors.Is(err, logio.ErrMoved) {
		t.Errorf("unknown segment: %v", err)
	}
	f.fs.Inject(faultfs.Fault{Match: faultfs.On(faultfs.Write, "*.log"), Err: syscall.ENOSPC})
	if err := f.log.Mend(t.Context(), damage, f.fetch); !errors.Is(err, syscall.ENOSPC) || f.dir.Healthy() != nil {
		t.Errorf("full disk: %v", err)
	}
	f.fs.Inject(faultfs.Fault{Match: faultfs.On(faultfs.Sync, "*06.log"), Err: syscall.EIO})
	if err := f.log.Mend(t.Context(), damage, f.fetch); !errors.Is(err, logio.ErrUnknown) || f.dir.Healthy() == nil {
		t.Errorf("failed sync: %v", err)
	}
}

func TestMendOfAdoptedLogStoresOnlyTheGapBatchesThatItHad(t *testing.T) {
	f := &follower{bench: newBench(t)}
	copied := []record.Batch{record.Gap(0, 2, 0), sparse(2, 3, 2), record.Gap(3, 5, 0), sparse(5, 6, 5), record.Gap(6, 8, 0)}
	own := slices.Concat(copied[1], copied[2], copied[3])
	dir := filepath.Join(f.data, "adopt", "t-0")
	noError(t, os.MkdirAll(dir, 0o700))
	noError(t, os.WriteFile(filepath.Join(dir, kafkalog.SegmentName(0)), own, 0o600))
	noError(t, os.WriteFile(filepath.Join(dir, kafkalog.SegmentName(8)), nil, 0o600))
	var err error
	f.log, _, err = f.dir.Open(t.Context(), part, logdir.OpenOptions{Create: true, Adopt: true, Settings: logdir.Settings{SegmentBytes: 1 << 20}})
	noError(t, err)
	for at := 30; at < len(own); at += record.HeaderBytes {
		f.flip(0, at)
		noError(t, f.log.Mend(t.Context(), f.damage(0), func(_ context.Context, from record.Offset) ([]byte, error) {
			return copied[slices.IndexFunc(copied, func(b record.Batch) bool { return b.NextOffset() > from })], nil
		}))
		if content, err := os.ReadFile(f.segmentPath(0)); !bytes.Equal(content, own) || f.damage(0) != nil {
			t.Fatalf("after damage at %d: %v, %v", at, f.damage(0), err)
		}
	}
}
