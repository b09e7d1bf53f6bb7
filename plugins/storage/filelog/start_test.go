package filelog_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/internal/system/vfs/faultfs"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/filelog"
	"github.com/trunkline-mq/trunkline/plugins/storage/storagetest"
)

func TestEveryMissingParentIsSynced(t *testing.T) {
	root := t.TempDir()
	fsys := faultfs.New(vfs.OS())
	newStore(t, filepath.Join(root, "a", "b"), fsys)
	var synced []string
	for _, c := range fsys.Calls(func(c faultfs.Call) bool { return c.Op == faultfs.SyncDir }) {
		synced = append(synced, c.Path)
	}
	for _, want := range []string{root, filepath.Join(root, "a"), filepath.Join(root, "a", "b"), filepath.Join(root, "a", "b", "logs")} {
		if !slices.Contains(synced, want) {
			t.Errorf("%s was not synced, only %q", want, synced)
		}
	}
}

func TestStartRemovesOnlyStoresOwnFiles(t *testing.T) {
	dir := t.TempDir()
	const id = "0123456789abcdef0123456789abcdef"
	for _, d := range []string{"tmp/" + id + "-2", "tmp/thesis", "trash/" + id + "-4", "trash/" + id + "-4.2", "trash/photos-2", "quarantine/keep.me"} {
		if err := os.MkdirAll(filepath.Join(dir, d), 0o700); err != nil {
			t.Fatal(err)
		}
		write(t, filepath.Join(dir, d, "file"), "x")
	}
	s := newStore(t, dir, nil)
	if got := names(t, filepath.Join(dir, "tmp")); !slices.Equal(got, []string{"thesis"}) {
		t.Errorf("tmp holds %q", got)
	}
	eventually(t, "the trash holds only foreign files", func() bool { return slices.Equal(names(t, filepath.Join(dir, "trash")), []string{"photos-2"}) })
	if !exists(filepath.Join(dir, "quarantine/keep.me/file")) {
		t.Error("quarantine was touched")
	}
	if err := s.Stop(); err != nil {
		t.Errorf("stop: %v", err)
	}
	if err := s.Stop(); err != nil {
		t.Errorf("second stop: %v", err)
	}
}

func TestTrashThatStaysIsReported(t *testing.T) {
	dir := t.TempDir()
	fsys := faultfs.New(vfs.OS())
	s := newStore(t, dir, fsys)
	w, _ := storagetest.NewWriter(t, s, storagetest.Creating(storagetest.Part(), "core"))
	w.Append("one")
	fsys.Inject(faultfs.Fault{Match: faultfs.On(faultfs.RemoveAll, "*"), Times: -1, Err: syscall.EIO})
	if err := s.Delete(context.Background(), storagetest.Part()); err != nil {
		t.Fatalf("delete: %v", err)
	}
	eventually(t, "removal tried", func() bool {
		return len(fsys.Calls(func(c faultfs.Call) bool {
			return c.Op == faultfs.RemoveAll && strings.Contains(c.Path, "/trash/")
		})) > 0
	})
	if err := s.Stop(); !errors.Is(err, syscall.EIO) {
		t.Errorf("stop: %v", err)
	}
	newStore(t, dir, nil)
	eventually(t, "trash empty", func() bool { return len(names(t, filepath.Join(dir, "trash"))) == 0 })
}

func TestCanaryIsRecreated(t *testing.T) {
	dir := t.TempDir()
	canary := filepath.Join(dir, "logs", ".canary")
	if err := newStore(t, dir, nil).Stop(); err != nil {
		t.Fatal(err)
	}
	write(t, canary, "short")
	newStore(t, dir, nil)
	if info, err := os.Stat(canary); err != nil || info.Size() < 4096 {
		t.Errorf("canary is %v, %v", info, err)
	}
}

func TestLeaseEpochsGrowOverStarts(t *testing.T) {
	dir := t.TempDir()
	var last storage.LeaseEpoch
	for i := range 3 {
		s := newStore(t, dir, nil)
		r := storagetest.Creating(storagetest.Part(), "core") // the same core, that closed in between
		w, opened := storagetest.NewWriter(t, s, r)
		if opened.Lease.Epoch <= last {
			t.Errorf("start %d: lease %d after %d", i, opened.Lease.Epoch, last)
		}
		last = opened.Lease.Epoch
		w.Surrender()
		if err := s.Stop(); err != nil {
			t.Fatal(err)
		}
	}
	// A directory that was put back from a copy knows less than the core.
	s := newStore(t, dir, nil)
	w, _ := storagetest.NewWriter(t, s, storagetest.Recover(storagetest.Part(), "core"))
	r := storagetest.Recover(storagetest.Part(), "core")
	r.Held = w.Held()
	r.Held.Lease = 1 << 60
	opened, err := s.Open(context.Background(), r)
	if err != nil || opened.Lease.Epoch <= 1<<60 {
		t.Errorf("re-adopted as %+v, %v", opened.Lease, err)
	}
}

func TestStartWithADamagedGenerationLendsHigherEpochs(t *testing.T) {
	for _, text := range []string{"", "many\n", "-5\n", "99999999999\n"} {
		dir := t.TempDir()
		s := newStore(t, dir, nil)
		before, _ := storagetest.NewWriter(t, s, storagetest.Creating(storagetest.Part(), "core"))
		if err := s.Stop(); err != nil {
			t.Fatal(err)
		}
		write(t, filepath.Join(dir, "logs", ".generation"), text)
		for range 2 {
			s = newStore(t, dir, nil)
			after, _ := storagetest.NewWriter(t, s, storagetest.Recover(storagetest.Part(), "next"))
			if err := s.Stop(); err != nil {
				t.Fatal(err)
			}
			if after.Lease().Epoch <= before.Lease().Epoch {
				t.Errorf("%q: lease epoch %d after %d", text, after.Lease().Epoch, before.Lease().Epoch)
			}
			before = after
		}
	}
}

func TestStartReportsDiskErrors(t *testing.T) {
	for at := 0; ; at++ {
		fsys := faultfs.New(vfs.OS())
		fsys.Inject(faultfs.Fault{Match: faultfs.Changing, Skip: at, Err: syscall.ENOSPC})
		dir := t.TempDir()
		s, err := filelog.New(filelog.Options{Data: filepath.Join(dir, "data"), FS: fsys})
		if err == nil {
			if at < 15 {
				t.Errorf("a start makes only %d calls", at)
			}
			fsys.Clear()
			if err := s.Stop(); err != nil {
				t.Error(err)
			}
			return
		}
		if !errors.Is(err, storage.ErrFull) {
			t.Errorf("call %d: %v", at, err)
		}
		newStore(t, filepath.Join(dir, "data"), nil) // files from the failed start must not prevent the next start
	}
}
