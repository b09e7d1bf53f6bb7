package filelog_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/internal/system/vfs/faultfs"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/filelog"
	"github.com/trunkline-mq/trunkline/plugins/storage/storagetest"
	"github.com/trunkline-mq/trunkline/protocol/kafkalog"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

func newStore(t *testing.T, dir string, fsys vfs.FS) *filelog.Store {
	t.Helper()
	s, err := filelog.New(filelog.Options{Data: dir, FS: fsys})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Stop() }) // a test that expects no error asks before
	return s
}

func partDir(dir string) string { return filepath.Join(dir, "logs", storagetest.Part().String()) }

func segmentFile(dir string, base record.Offset) string {
	return filepath.Join(partDir(dir), kafkalog.SegmentName(base))
}

// eventually waits until cond holds.
func eventually(t *testing.T, what string, cond func() bool) {
	t.Helper()
	deadline := time.NewTimer(10 * time.Second)
	defer deadline.Stop()
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for !cond() {
		select {
		case <-tick.C:
		case <-deadline.C:
			t.Fatalf("never: %s", what)
		}
	}
}

func exists(path string) bool { _, err := os.Stat(path); return err == nil }

func names(t *testing.T, dir string) []string {
	t.Helper()
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	var out []string
	for _, e := range entries {
		out = append(out, e.Name())
	}
	return out
}

func write(t *testing.T, path string, content string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestFullDiskFailsCreateRollAndRecoveryCleanly(t *testing.T) {
	dir := t.TempDir()
	fsys := faultfs.New(vfs.OS())
	s := newStore(t, dir, fsys)
	ctx := context.Background()
	for _, errno := range []error{syscall.ENOSPC, syscall.EDQUOT} {
		fsys.Inject(faultfs.Fault{Match: faultfs.On(faultfs.Write, "partition.metadata"), Short: 7, Err: errno})
		_, err := s.Open(ctx, storagetest.Creating(storagetest.Part(), "core"))
		if !errors.Is(err, storage.ErrFull) || !errors.Is(err, errno) {
			t.Errorf("create on a full disk: %v", err)
		}
		if exists(partDir(dir)) {
			t.Error("half a partition got its name")
		}
	}
	w, _ := storagetest.NewWriter(t, s, storagetest.Creating(storagetest.Part(), "core"))
	w.Append("one")
	fsys.Inject(faultfs.Fault{Match: faultfs.On(faultfs.Create, "*.log"), Err: syscall.ENOSPC})
	if _, err := s.Roll(ctx, w.RollRequest()); !errors.Is(err, storage.ErrFull) {
		t.Errorf("roll on a full disk: %v", err)
	}
	w.Append("two")
	w.Roll() // there is room again

	// What recovery would cut has to be saved first, so on a full disk nothing is cut.
	w.Append("three")
	w.Raw([]byte("torn"), w.Position())
	w.Let()
	fsys.Inject(faultfs.Fault{Match: faultfs.On(faultfs.Write, "*.cut-*"), Short: 2, Err: syscall.ENOSPC})
	_, err := s.Open(ctx, storagetest.Recover(storagetest.Part(), "next"))
	if !errors.Is(err, storage.ErrFull) {
		t.Errorf("recover on a full disk: %v", err)
	}
	if info, err := os.Stat(segmentFile(dir, 2)); err != nil || info.Size() != w.Position()+4 {
		t.Errorf("the segment was touched: %v, %v", info, err)
	}
	if found, _ := filepath.Glob(filepath.Join(partDir(dir), "*.cut-*")); len(found) != 0 {
		t.Errorf("half a copy stays: %q", found)
	}
	if _, opened := storagetest.NewWriter(t, s, storagetest.Recover(storagetest.Part(), "next")); opened.Cut == nil {
		t.Error("nothing was cut")
	}
}

func TestLentFileUnwraps(t *testing.T) {
	s := newStore(t, t.TempDir(), faultfs.New(vfs.OS()))
	d, err := s.Describe(context.Background())
	if err != nil {
		t.Fatal(err)
	}
	lent, ok := d.Canary.(*filelog.Lent)
	if !ok || lent.VFS().Fd() != int(lent.Fd()) {
		t.Errorf("lent is %T", d.Canary)
	}
	if err := d.Canary.Close(); err != nil {
		t.Error(err)
	}
}

func TestCallsForABusyPartitionEndWithTheirContext(t *testing.T) {
	dir := t.TempDir()
	blocked, release := make(chan struct{}), make(chan struct{})
	fsys := &blockingFS{FS: vfs.OS(), blocked: blocked, release: release, used: true}
	s := newStore(t, dir, fsys)
	fsys.used = false
	done := make(chan error, 1)
	go func() {
		_, err := s.Open(context.Background(), storagetest.Creating(storagetest.Part(), "core"))
		done <- err
	}()
	<-blocked
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Millisecond)
	defer cancel()
	if err := s.Delete(ctx, storagetest.Part()); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("delete beside a hanging open: %v", err)
	}
	other := storagetest.Part()
	other.ID = 3
	storagetest.NewWriter(t, s, storagetest.Creating(other, "core")) // others do not wait
	close(release)
	if err := <-done; err != nil {
		t.Errorf("open: %v", err)
	}
	cancelled, stop := context.WithCancel(context.Background())
	w, _ := storagetest.NewWriter(t, s, storagetest.Recover(storagetest.Part(), "next"))
	w.Append("one")
	w.Let()
	stop()
	if _, err := s.Open(cancelled, storagetest.Recover(storagetest.Part(), "late")); !errors.Is(err, context.Canceled) {
		t.Errorf("open with a context that is over: %v", err)
	}
}

// blockingFS hangs in the next rename, unless that is used, until it is released.
type blockingFS struct {
	vfs.FS
	blocked, release chan struct{}
	used             bool
}

func (b *blockingFS) Rename(oldpath, newpath string) error {
	if !b.used {
		b.used = true
		close(b.blocked)
		<-b.release
	}
	return b.FS.Rename(oldpath, newpath)
}
