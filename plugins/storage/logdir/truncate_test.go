package logdir_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"syscall"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/system/vfs/faultfs"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/filelog"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// cutter is a store that fails in a truncation.
type cutter struct {
	*filelog.Store
	close, truncate func() error // called before the store; nil: nothing fails
}

func (c cutter) Close(ctx context.Context, r storage.CloseRequest) error {
	if c.close != nil {
		if err := c.close(); err != nil {
			return err
		}
	}
	return c.Store.Close(ctx, r)
}

func (c cutter) Truncate(ctx context.Context, r storage.TruncateRequest) (storage.Opened, error) {
	if err := c.truncate(); err != nil {
		return storage.Opened{}, err
	}
	return c.Store.Truncate(ctx, r)
}

func (b *bench) kill(error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.killed++
}

func (b *bench) takeKilled() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	killed := b.killed > 0
	b.killed = 0
	return killed
}

// truncateAt fills a log with 20 records, truncates it to 11 at a store that wrap makes fail, and returns what is left.
func truncateAt(t *testing.T, wrap func(b *bench, s *filelog.Store) storage.Plugin) (left []string, err error) {
	t.Helper()
	b := newBench(t)
	l := b.open(true, 300)
	var all []string
	for i := range 20 {
		all = append(all, fmt.Sprintf("v%d", i))
		mustAdd(t, l, all[i])
	}
	if err := b.dir.Attach(t.Context(), &logdir.Plugin{Store: wrap(b, b.freshStore()), Kill: b.kill}); err != nil {
		t.Fatal(err)
	}
	err = l.Truncate(t.Context(), 11, 3)
	b.fs.Clear()
	eventually(t, "the log takes records", func() bool {
		if b.takeKilled() { // its supervisor starts another one
			b.restartStore()
		}
		return add(l, "more") == nil
	})
	left = read(t, l, 0)
	n := len(left) - 1
	if n != 11 && (n != 20 || err == nil) || !slices.Equal(left[:n], all[:n]) || left[n] != "more" {
		t.Errorf("after %v the log holds %q", err, left)
	}
	b.end()
	_ = b.dir.Close()
	b.dir = logdir.NewDir(logdir.Options{FS: b.fs, Instance: "core-2", Budget: logdir.NewBudget(2)})
	b.restartStore()
	b.runDir()
	again, lost, openErr := b.dir.Open(t.Context(), part, logdir.OpenOptions{Epoch: 3, Settings: logdir.Settings{SegmentBytes: 300}})
	if openErr != nil {
		t.Fatalf("after %v another core opens: %v", err, openErr)
	}
	if lost != nil || !slices.Equal(read(t, again, 0), left) {
		t.Errorf("after %v a restart cut %+v", err, lost)
	}
	return left, err
}

func TestTruncateThatTheStoreRefusesLeavesTheLogAsItWas(t *testing.T) {
	for _, refusal := range []error{storage.ErrFull, storage.ErrInvalid, storage.ErrLeaseStale, syscall.EIO} {
		left, err := truncateAt(t, func(_ *bench, s *filelog.Store) storage.Plugin {
			return cutter{Store: s, truncate: func() error { return refusal }}
		})
		if err == nil || len(left) != 21 {
			t.Errorf("%v: truncate returned %v, left %q", refusal, err, left)
		}
	}
}

func TestTruncateThatCannotGiveTheLeaseBackLeavesTheLogAsItWas(t *testing.T) {
	left, err := truncateAt(t, func(_ *bench, s *filelog.Store) storage.Plugin {
		return cutter{Store: s, close: sync.OnceValue(func() error { return syscall.EIO })}
	})
	if err == nil || len(left) != 21 {
		t.Errorf("truncate returned %v, left %q", err, left)
	}
}

func TestTruncateThatFailsAtAnyCallLeavesAWholeLog(t *testing.T) {
	for n, done := 0, 0; done < 2; n++ { // a call that the store can do without fails nothing
		_, err := truncateAt(t, func(b *bench, s *filelog.Store) storage.Plugin {
			return cutter{Store: s, truncate: func() error {
				b.fs.Inject(faultfs.Fault{Match: faultfs.Changing, Skip: n, Err: syscall.EIO})
				return nil
			}}
		})
		if done++; err != nil {
			done = 0
		}
	}
}

func TestTruncateRejectsInvalidArguments(t *testing.T) {
	b := newBench(t)
	l := b.open(true, 1<<20)
	mustAdd(t, l, "a", "b")
	mustAdd(t, l, "c", "d")
	if err := l.Truncate(t.Context(), 2, 5); err != nil {
		t.Fatal(err)
	}
	mustAdd(t, l, "e", "f")
	for _, c := range []struct {
		name  string
		next  record.Offset
		epoch record.Epoch
	}{{"inside a batch", 3, 6}, {"beyond the end", 5, 6}, {"an older epoch", 2, 4}} {
		if err := l.Truncate(t.Context(), c.next, c.epoch); err == nil {
			t.Errorf("%s: truncated", c.name)
		}
		if s := l.Stats(); s.Down != nil || l.End() != 4 || l.Epoch() != 5 {
			t.Errorf("%s: the log is %+v", c.name, s)
		}
	}
	mustAdd(t, l, "g")
	want(t, read(t, l, 0), "a", "b", "e", "f", "g")
}

func TestTruncateRemovesTailWithoutBreakingReaders(t *testing.T) {
	b := newBench(t)
	l := b.open(true, 300)
	for i := range 20 {
		mustAdd(t, l, fmt.Sprintf("v%d", i))
	}
	ctx := context.Background()
	if err := l.Truncate(ctx, 11, 3); err != nil {
		t.Fatal(err)
	}
	if l.End() != 11 || l.Epoch() != 3 {
		t.Fatalf("end %d, epoch %d", l.End(), l.Epoch())
	}
	mustAdd(t, l, "other")
	want(t, read(t, l, 9), "v9", "v10", "other")
	b.restartStore()
	mustAdd(t, l, "more")
	want(t, read(t, l, 10), "v10", "other", "more")
}

func TestAlterSucceedsDuringATruncation(t *testing.T) {
	b := newBench(t)
	l := b.open(true, 1<<20)
	mustAdd(t, l, "a")
	mustAdd(t, l, "b")
	altered := errors.New("the store got no truncation")
	store := cutter{Store: b.freshStore(), truncate: func() error {
		altered = l.Alter(logdir.Settings{SegmentBytes: 1 << 20, Sync: logdir.Sync{Mode: logdir.SyncBatch}})
		return nil
	}}
	if err := b.dir.Attach(t.Context(), &logdir.Plugin{Store: store, Kill: func(error) {}}); err != nil {
		t.Fatal(err)
	}
	if err := l.Truncate(t.Context(), 1, 3); err != nil {
		t.Fatal(err)
	}
	if altered != nil {
		t.Errorf("Alter: %v", altered)
	}
	mustAdd(t, l, "c")
	want(t, read(t, l, 0), "a", "c")
}
