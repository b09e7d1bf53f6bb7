package logdir_test

import (
	"context"
	"errors"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/internal/system/vfs/faultfs"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
)

func TestAppendsContinueWithoutAStoreUntilTheLogRolls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBench(t)
		l := b.open(true, 300)
		mustAdd(t, l, "a")
		b.stopStore()
		b.dir.Detach()
		mustAdd(t, l, "b")
		ctx, cancel := context.WithTimeout(context.Background(), 20*time.Millisecond)
		defer cancel()
		for {
			err := l.Append(ctx, group(l, "c"))
			if err == nil {
				continue
			}
			if !errors.Is(err, logio.ErrNoStore) {
				t.Fatal(err)
			}
			break
		}
		end := l.End()
		done := make(chan error, 1)
		go func() { done <- add(l, "waits for the store") }()
		b.restartStore()
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		want(t, read(t, l, end), "waits for the store")
		want(t, read(t, l, 0)[:2], "a", "b")
	})
}

func TestRollIsRetriedAfterStoreDies(t *testing.T) {
	for name, after := range map[string]bool{"before it": false, "after it": true} {
		t.Run(name, func(t *testing.T) {
			b := newBench(t)
			l := b.open(true, 200)
			mustAdd(t, l, "a")
			mustAdd(t, l, "b")
			b.fs.Inject(faultfs.Fault{Match: faultfs.On(faultfs.SyncDir, "t-0"), Err: syscall.EIO, After: after, Times: -1})
			done := make(chan error, 1)
			go func() { done <- add(l, strings.Repeat("c", 300)) }()
			b.waitKilled(1)
			b.fs.Clear()
			b.restartStore()
			if err := <-done; err != nil {
				t.Fatal(err)
			}
			want(t, read(t, l, 0), "a", "b", strings.Repeat("c", 300))
		})
	}
}

func TestAgedSegmentIsRolledAndAnEmptyOneNever(t *testing.T) {
	b := newBench(t)
	l := b.open(true, 1<<20)
	if err := l.Alter(logdir.Settings{SegmentBytes: 1 << 20, SegmentTime: time.Millisecond}); err != nil {
		t.Fatal(err)
	}
	if l.Aged() {
		t.Error("an empty segment is called aged")
	}
	mustAdd(t, l, "a")
	eventually(t, "the segment is aged", l.Aged)
	if err := l.RollAged(context.Background()); err != nil {
		t.Fatal(err)
	}
	if s := l.Stats(); s.Segments != 2 || l.Aged() {
		t.Errorf("%+v", s)
	}
	if err := l.RollAged(context.Background()); err != nil || l.Stats().Segments != 2 {
		t.Errorf("an empty segment was rolled: %v", err)
	}
	mustAdd(t, l, "b")
	want(t, read(t, l, 0), "a", "b")
}
