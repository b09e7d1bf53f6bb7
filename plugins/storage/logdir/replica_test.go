package logdir_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/internal/system/vfs/crashfs"
	"github.com/trunkline-mq/trunkline/internal/system/vfs/faultfs"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/filelog"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/kafkalog"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// addInEpochs appends a batch of two records for each epoch. A value is "<offset>@<epoch>".
func addInEpochs(t *testing.T, l *logdir.Log, epochs ...record.Epoch) {
	t.Helper()
	for _, e := range epochs {
		noError(t, l.BeginEpoch(t.Context(), e))
		mustAdd(t, l, fmt.Sprintf("%02d@%d", l.End(), e), fmt.Sprintf("%02d@%d", l.End()+1, e))
	}
}

func wantEpochs(t *testing.T, l *logdir.Log, want string) {
	t.Helper()
	if got, err := l.Epochs(t.Context()); err != nil || fmt.Sprint(got) != want {
		t.Errorf("epochs %v, %v; want %s", got, err, want)
	}
}

// restartCore replaces core and store without closing the logs.
func (b *bench) restartCore() {
	b.end()
	_ = b.dir.Close()
	b.dir = logdir.NewDir(logdir.Options{FS: b.fs, Instance: "core-2", Budget: logdir.NewBudget(2)})
	b.restartStore()
	b.runDir()
}

func (b *bench) segmentPath(base record.Offset) string {
	return filepath.Join(b.data, "logs", part.String(), kafkalog.SegmentName(base))
}

// evictFiles opens other partitions, which parks the log and closes its files.
func (b *bench) evictFiles() {
	for other := part; other.ID < 2; {
		other.ID++
		l, _, err := b.dir.Open(b.t.Context(), other, logdir.OpenOptions{Create: true})
		noError(b.t, err)
		defer func() { noError(b.t, l.Close(b.t.Context())) }()
	}
}

func TestEpochsSurviveEveryReopen(t *testing.T) {
	for name, reopen := range map[string]func(*bench){
		"plugin restart": (*bench).restartStore,
		"parking":        (*bench).evictFiles,
		"both":           func(b *bench) { b.evictFiles(); b.restartStore() },
		"fence":          func(b *bench) { b.dir.Fence(syscall.EIO); b.restartStore() },
	} {
		t.Run(name, func(t *testing.T) {
			b := newBench(t)
			addInEpochs(t, b.open(true, 300), 2, 2, 4, 4)
			b.restartCore()
			l := b.open(false, 300)
			noError(t, l.BeginEpoch(t.Context(), 9))
			reopen(b)
			wantEpochs(t, l, "[{2 0} {4 4}]")
			if err := l.BeginEpoch(t.Context(), 3); !errors.Is(err, storage.ErrInvalid) {
				t.Errorf("epoch below the last batch's: %v", err)
			}
			addInEpochs(t, l, 4, 6)
			b.restartCore()
			l = b.open(false, 300)
			wantEpochs(t, l, "[{2 0} {4 4} {6 10}]")
			_, err := l.Trim(t.Context(), 5)
			noError(t, err)
			wantEpochs(t, l, "[{4 5} {6 10}]")
			_, err = l.Trim(t.Context(), l.End())
			noError(t, err)
			wantEpochs(t, l, "[]")
			addInEpochs(t, l, 1)
			b.restartCore()
			wantEpochs(t, b.open(false, 300), "[{1 12}]")
		})
	}
}

func TestAppendRestoresTheEpochAfterAFailedBeginEpoch(t *testing.T) {
	b := newBench(t)
	l := b.open(true, 300)
	addInEpochs(t, l, 2)
	b.fs.Inject(faultfs.Fault{Match: faultfs.On(faultfs.Replace, "leader-epoch*"), After: true, Err: syscall.EIO})
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	noError(t, l.BeginEpoch(ended, 2)) // needs no call
	if err := l.BeginEpoch(ended, 5); !errors.Is(err, logio.ErrNoStore) || !b.takeKilled() {
		t.Fatalf("BeginEpoch returned %v", err)
	}
	b.restartStore()
	mustAdd(t, l, "x")
	b.restartCore()
	l = b.open(false, 300)
	wantEpochs(t, l, "[{2 0}]")
	want(t, read(t, l, 2), "x")
}

func TestAppendRejectsAnotherEpochInALaterBatch(t *testing.T) {
	l := newBench(t).open(true, 300)
	g, second := group(l, "a"), record.Batch(group(l, "b").Bytes)
	second.SetBase(1)
	second.SetEpoch(1)
	g.Bytes, g.Next = append(g.Bytes, second...), 2
	if err := l.Append(t.Context(), g); err == nil || l.End() != 0 {
		t.Errorf("Append returned %v, end %d", err, l.End())
	}
}

func TestWrittenIsCalledBetweenWriteAndSync(t *testing.T) {
	for op, wantCall := range map[faultfs.Op]bool{faultfs.Write: false, faultfs.Sync: true} {
		b := newBench(t)
		l := b.open(true, 300)
		b.fs.Inject(faultfs.Fault{Match: faultfs.On(op, "*.log"), Err: syscall.ENOSPC})
		g, called := group(l, "a"), false
		g.Written = func() { called = l.End() == 0 }
		if err := l.Append(t.Context(), g); called != wantCall || errors.Is(err, logio.ErrUnknown) != wantCall {
			t.Errorf("failed %s: called %v, error %v", op, called, err)
		}
	}
}

func TestCutBackRoundsDownAndBeginsNoEpoch(t *testing.T) {
	for _, c := range []struct {
		start, next, end record.Offset
		epochs           string
	}{
		{0, 7, 6, "[{2 0} {3 4}]"}, {0, 4, 4, "[{2 0}]"}, {0, 1, 0, "[]"}, {3, 3, 2, "[]"}, {8, 2, 2, "[]"},
	} {
		b := newBench(t)
		l := b.open(true, 300)
		addInEpochs(t, l, 2, 2, 3, 7, 8)
		_, err := l.Trim(t.Context(), c.start)
		noError(t, errors.Join(err, l.CutBack(t.Context(), 99), l.CutBack(t.Context(), c.next)))
		wantEpochs(t, l, c.epochs)
		addInEpochs(t, l, 3)
		b.restartCore()
		want(t, read(t, b.open(false, 300), c.end+1), fmt.Sprintf("%02d@3", c.end+1))
	}
}

func TestRestartThatFailsAtAnyCallIsCompleted(t *testing.T) {
	for n, done := 0, 0; done < 3; n++ {
		b := newBench(t)
		l := b.open(true, 300)
		addInEpochs(t, l, 2, 2, 3, 7)
		noError(t, l.Roll(t.Context())) // releases the reserved blocks, so that only calls of the store fail
		b.fs.Inject(faultfs.Fault{Match: faultfs.Changing, Skip: n, Err: syscall.EIO})
		if done++; l.Restart(t.Context(), 3) != nil {
			done = 0
		}
		b.fs.Clear()
		eventually(t, "the log is online", func() bool { return l.Stats().Down == nil })
		addInEpochs(t, l, 1)
		wantEpochs(t, l, "[{1 3}]")
	}
}

// openOn starts a core and a store on fs and opens the log.
func openOn(t *testing.T, fs vfs.FS) (_ *logdir.Log, stop func()) {
	t.Helper()
	s, err := filelog.New(filelog.Options{Data: "/data", FS: fs})
	noError(t, err)
	d := logdir.NewDir(logdir.Options{FS: fs, Instance: fmt.Sprintf("%p", s)})
	noError(t, d.Attach(t.Context(), &logdir.Plugin{Store: s, Kill: func(error) {}}))
	l, cut, err := d.Open(t.Context(), part, logdir.OpenOptions{Create: true, Settings: logdir.Settings{SegmentBytes: 200}})
	if err != nil || cut != nil && cut.Dirty {
		t.Fatalf("open: %v, cut %+v", err, cut)
	}
	return l, func() { _, _ = d.Close(), s.Stop() }
}

func TestReplicaCallsSurvivePowerLossAtEveryStep(t *testing.T) {
	disk := crashfs.New(crashfs.Options{Torn: true, Unordered: true})
	l, stop := openOn(t, disk)
	addInEpochs(t, l, 2, 2, 3, 7, 8)
	noError(t, l.Close(t.Context()))
	stop() // writes the recovery point
	l, stop = openOn(t, disk)
	defer stop()
	var mu sync.Mutex
	var points []*crashfs.FS
	disk.Watch(func(_ crashfs.Call, stopped *crashfs.FS) {
		mu.Lock()
		defer mu.Unlock()
		points = append(points, stopped)
	})
	for i, step := range []func(){
		func() { noError(t, l.CutBack(t.Context(), 3)) },
		func() { noError(t, l.BeginEpoch(t.Context(), 9)); addInEpochs(t, l, 4, 5) },
		func() { noError(t, l.Restart(t.Context(), 50)) },
		func() { addInEpochs(t, l, 3, 3, 6) },
		func() { noError(t, l.Restart(t.Context(), 20)) },
		func() { addInEpochs(t, l, 1) },
	} {
		short := read(t, l, l.LogStart())
		step()
		long := read(t, l, l.LogStart())
		if len(short) > len(long) {
			short, long = long, short
		}
		mu.Lock()
		crashes := points
		points = nil
		mu.Unlock()
		for n, stopped := range crashes {
			for seed := range crashfs.Random + 3 {
				found, stop := openOn(t, stopped.Crash(seed))
				got := read(t, found, found.LogStart())
				if len(got) < len(short) || len(got) > len(long) || !slices.Equal(got, long[:len(got)]) ||
					n == len(crashes)-1 && found.End() != l.End() {
					t.Errorf("step %d, call %d, seed %d: %q up to %d", i, n, seed, got, found.End())
				}
				stop()
			}
		}
	}
}

func TestRollEndsOnlyASegmentWithRecords(t *testing.T) {
	b := newBench(t)
	l := b.open(true, 1<<20)
	addInEpochs(t, l, 1)
	b.evictFiles()
	noError(t, errors.Join(l.Roll(t.Context()), l.Roll(t.Context())))
	for off, want := range map[record.Offset][2]record.Offset{0: {0, 2}, 1: {0, 2}, 2: {2, math.MaxInt64}, 9: {2, math.MaxInt64}} {
		if base, next := l.SegmentOf(off); base != want[0] || next != want[1] {
			t.Errorf("SegmentOf(%d) = %d, %d", off, base, next)
		}
	}
}

func TestRetentionAfterARollStopsAtTheLimit(t *testing.T) {
	l := newBench(t).open(true, 100)
	noError(t, l.Alter(logdir.Settings{SegmentBytes: 100, Retention: &logdir.Retention{Bytes: 100}}))
	l.LimitRetention(func() record.Offset { return 3 })
	addInEpochs(t, l, 1, 1, 1, 1, 1, 1, 1)
	if start := l.LogStart(); start != 2 {
		t.Errorf("log start %d, want 2", start)
	}
}

func TestReplaceStartsAnEmptyLog(t *testing.T) {
	for name, lose := range map[string]func(segment string) error{
		"quarantined":  func(segment string) error { return os.Truncate(segment, 10) },
		"no segment":   os.Remove,
		"no directory": func(segment string) error { return os.RemoveAll(filepath.Dir(segment)) },
	} {
		t.Run(name, func(t *testing.T) {
			b := newBench(t)
			l := b.open(true, 300)
			addInEpochs(t, l, 4, 5)
			_, err := l.Trim(t.Context(), 1)
			noError(t, errors.Join(err, l.Close(t.Context())))
			b.restartCore()
			noError(t, lose(b.segmentPath(0)))
			l, _, err = b.dir.Open(t.Context(), part, logdir.OpenOptions{Create: true, Replace: true})
			noError(t, err)
			addInEpochs(t, l, 1)
			b.restartCore()
			want(t, read(t, b.open(false, 300), 0), "00@1", "01@1")
			if kept, _ := filepath.Glob(filepath.Join(b.data, "quarantine/*/*.log")); (len(kept) == 1) != (name == "quarantined") {
				t.Errorf("in quarantine: %q", kept)
			}
		})
	}
}

func TestReplicaCallsNeedAReplicator(t *testing.T) {
	b := newBench(t)
	noError(t, b.dir.Attach(t.Context(), &logdir.Plugin{Store: struct{ storage.Plugin }{b.freshStore()}, Kill: b.kill}))
	l, ctx := b.open(true, 300), t.Context()
	for i, err := range []error{l.BeginEpoch(ctx, 1), l.CutBack(ctx, 0), l.Restart(ctx, 0), l.Mend(ctx, &logio.CorruptError{}, nil)} {
		if !errors.Is(err, logio.ErrNotReplicated) {
			t.Errorf("call %d: %v", i, err)
		}
	}
}

func TestLogThatLostRecordsOpensAgainAfterClose(t *testing.T) {
	b := newBench(t)
	l := b.open(true, 300)
	noError(t, l.Alter(logdir.Settings{SegmentBytes: 300, Sync: logdir.Sync{Mode: logdir.SyncNever}}))
	addInEpochs(t, l, 1)
	b.dir.Fence(syscall.EIO)
	noError(t, os.Truncate(b.segmentPath(0), 0))
	b.restartStore()
	if err := l.Close(t.Context()); !errors.Is(err, logdir.ErrLostRecords) {
		t.Fatalf("Close returned %v", err)
	}
	addInEpochs(t, b.open(false, 300), 2)
}
