package logdir_test

import (
	"context"
	"errors"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/vfs/faultfs"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

func syncs(b *bench) int { return len(b.fs.Calls(faultfs.On(faultfs.Sync, "*.log"))) }

func (b *bench) openLazy(s logdir.Sync) *logdir.Log {
	b.t.Helper()
	l, _, err := b.dir.Open(context.Background(), part, logdir.OpenOptions{
		Create: true, Settings: logdir.Settings{SegmentBytes: 1 << 20, Sync: s},
		Advance: func(context.Context) (record.Epoch, error) { return 1, nil },
	})
	if err != nil {
		b.t.Fatal(err)
	}
	return l
}

func TestSyncModeDeterminesWhenAppendsAreSynced(t *testing.T) {
	t.Run("never", func(t *testing.T) {
		b := newBench(t)
		l := b.openLazy(logdir.Sync{Mode: logdir.SyncNever})
		before := syncs(b)
		for range 10 {
			mustAdd(t, l, "a")
		}
		if n := syncs(b) - before; n != 0 {
			t.Errorf("%d syncs", n)
		}
		if got := read(t, l, 0); len(got) != 10 {
			t.Errorf("read %q", got)
		}
		if err := l.Alter(logdir.Settings{SegmentBytes: 1 << 20}); err != nil {
			t.Fatal(err)
		}
		if n := syncs(b) - before; n != 1 {
			t.Errorf("%d syncs when it is altered to batch, 1 expected", n)
		}
		mustAdd(t, l, "b")
		if n := syncs(b) - before; n != 2 {
			t.Errorf("%d syncs after a further append, 2 expected", n)
		}
	})
	t.Run("interval", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			b := newBench(t)
			l := b.openLazy(logdir.Sync{Mode: logdir.SyncInterval, Interval: 60 * time.Millisecond})
			before := syncs(b)
			mustAdd(t, l, "a")
			if n := syncs(b) - before; n != 0 {
				t.Errorf("%d syncs at once", n)
			}
			eventually(t, "a sync", func() bool { return syncs(b)-before == 1 })
		})
	})
}

func TestFailedBackgroundSyncFencesAndRecoveryTakesANewEpoch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBench(t)
		l := b.openLazy(logdir.Sync{Mode: logdir.SyncInterval, Interval: 50 * time.Millisecond})
		fenced := b.dir.Fenced()
		b.fs.Inject(faultfs.Fault{Match: faultfs.On(faultfs.Sync, "*.log"), Err: syscall.EIO})
		mustAdd(t, l, "a")
		<-fenced
		if err := add(l, "b"); !errors.Is(err, logdir.ErrFenced) {
			t.Errorf("got %v", err)
		}
		b.restartStore()
		if l.Epoch() != 1 {
			t.Errorf("epoch %d", l.Epoch())
		}
		mustAdd(t, l, "c")
		got := read(t, l, 0)
		if len(got) == 0 || got[len(got)-1] != "c" {
			t.Errorf("read %q", got)
		}
	})
}
