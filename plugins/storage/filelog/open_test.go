package filelog_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/internal/system/vfs/faultfs"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/storagetest"
	"github.com/trunkline-mq/trunkline/protocol/kafkalog"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestNewPartitionIsCompleteAndDurableBeforeItsName(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "a", "b") // parents that are missing are synced too
	fsys := faultfs.New(vfs.OS())
	s := newStore(t, dir, fsys)
	fsys.Forget()
	storagetest.NewWriter(t, s, storagetest.Creating(storagetest.Part(), "core"))
	var got []string
	for _, c := range fsys.Calls(faultfs.Changing) {
		got = append(got, strings.ReplaceAll(c.String(), dir+"/", ""))
	}
	tmp := "tmp/0123456789abcdef0123456789abcdef-2"
	want := []string{
		"mkdir " + tmp,
		"create " + tmp + "/partition.metadata",
		"write " + tmp + "/partition.metadata 0+44",
		"create " + tmp + "/leader-epoch-checkpoint",
		"write " + tmp + "/leader-epoch-checkpoint 0+8",
		"create " + tmp + "/00000000000000000000.log",
		"sync " + tmp + "/partition.metadata",
		"sync " + tmp + "/leader-epoch-checkpoint",
		"sync " + tmp + "/00000000000000000000.log",
		"syncdir " + tmp,
		"rename " + tmp + " logs/orders-2",
		"syncdir logs",
		"syncdir tmp", // or its next start could delete the partition there
	}
	// The checkpoint of epoch 1 at offset 0 is there already; nothing else is written.
	if !slices.Equal(got, want) {
		t.Errorf("calls:\n%s\nwant:\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

func TestNewPartitionReplacesTheRestOfAnEarlierAttempt(t *testing.T) {
	dir := t.TempDir()
	s := newStore(t, dir, nil)
	rest := filepath.Join(dir, "tmp", storagetest.Part().TopicID+"-2")
	if err := os.Mkdir(rest, 0o700); err != nil {
		t.Fatal(err)
	}
	write(t, filepath.Join(rest, kafkalog.PartitionMetadataName), "torn")
	storagetest.NewWriter(t, s, storagetest.Creating(storagetest.Part(), "core"))
	if exists(rest) {
		t.Errorf("%s remains", rest)
	}
}

func TestRecoveryReportsDiskErrorsAndCanBeRetried(t *testing.T) {
	dir := t.TempDir()
	fsys := faultfs.New(vfs.OS())
	s := newStore(t, dir, fsys)
	w, _ := storagetest.NewWriter(t, s, storagetest.Creating(storagetest.Part(), "core"))
	w.Append("one")
	w.Let()
	for _, f := range []faultfs.Fault{
		{Match: faultfs.On(faultfs.Sync, "*.log")},
		{Match: faultfs.On(faultfs.Sync, "*.log"), Skip: 1}, // the one after the scan
		{Match: faultfs.On(faultfs.DropCache, "*.log")},
		{Match: faultfs.On(faultfs.Read, "*.log")},
		{Match: faultfs.On(faultfs.FileStat, "*.log")},
		{Match: faultfs.On(faultfs.ReadDir, "orders-2")},
		{Match: faultfs.On(faultfs.Stat, "orders-2")},
		{Match: faultfs.On(faultfs.Read, "leader-epoch-checkpoint")},
		{Match: faultfs.On(faultfs.Read, "partition.metadata")},
	} {
		f.Err = syscall.EIO
		fsys.Inject(f)
		if _, err := s.Open(context.Background(), storagetest.Recover(storagetest.Part(), "next")); !errors.Is(err, syscall.EIO) {
			t.Errorf("%+v: opened with %v", f, err)
		}
	}
	w, opened := storagetest.NewWriter(t, s, storagetest.Recover(storagetest.Part(), "next"))
	if opened.Cut != nil || opened.Lease.Next != 1 {
		t.Errorf("after all that: %+v", opened)
	}
	w.Append("two")
}

func TestForeignDirectoryIsSetAside(t *testing.T) {
	dir := t.TempDir()
	s := newStore(t, dir, nil)
	ctx := context.Background()
	old := storagetest.Part()
	old.TopicID = strings.Repeat("ab", 16)
	w, _ := storagetest.NewWriter(t, s, storagetest.Creating(old, "core"))
	w.Append("theirs")
	w.Let()
	_, err := s.Open(ctx, storagetest.Recover(storagetest.Part(), "next"))
	if !errors.Is(err, storage.ErrDataMissing) {
		t.Errorf("open over a foreign directory: %v", err)
	}
	aside := filepath.Join(dir, "quarantine", "orders-2."+old.TopicID)
	if !exists(filepath.Join(aside, kafkalog.SegmentName(0))) {
		t.Error("the foreign directory is not in quarantine")
	}
	if err := os.Rename(aside, partDir(dir)); err != nil {
		t.Fatal(err)
	}
	_, opened := storagetest.NewWriter(t, s, storagetest.Creating(storagetest.Part(), "next"))
	if opened.Lease.Next != 0 || !exists(aside) {
		t.Errorf("created %+v beside a foreign directory", opened.Lease)
	}
}

func TestCreateQuarantinesAForeignDirectoryOnlyIfItWasUsed(t *testing.T) {
	for file, isKept := range map[string]bool{"next.spare": false, kafkalog.SegmentName(7): true, kafkalog.SegmentName(0) + ".cut-0": true} {
		dir := t.TempDir()
		s := newStore(t, dir, nil)
		old := storagetest.Part()
		old.TopicID = strings.Repeat("ab", 16)
		w, _ := storagetest.NewWriter(t, s, storagetest.Creating(old, "core"))
		w.Surrender()
		write(t, filepath.Join(partDir(dir), file), "")
		storagetest.NewWriter(t, s, storagetest.Creating(storagetest.Part(), "core"))
		if err := s.Delete(t.Context(), old); err != nil || !exists(partDir(dir)) {
			t.Errorf("%s: the late cleanup has failed, or deleted the new log: %v", file, err)
		}
		if aside := names(t, filepath.Join(dir, "quarantine")); (len(aside) > 0) != isKept {
			t.Errorf("%s: the quarantine has %q", file, aside)
		}
	}
}

func TestOpenWithoutPartitionMetadataNeedsCheckpointEntry(t *testing.T) {
	garbage := func(p string) error { return os.WriteFile(p, []byte("?"), 0o600) }
	empty := func(p string) error { return os.Truncate(p, 0) }
	for _, test := range []struct {
		name  string
		spoil func(path string) error
		known bool // a checkpoint names the partition
	}{
		{"gone", os.Remove, false},
		{"garbage", garbage, false},
		{"empty", empty, false},
		{"gone and known", os.Remove, true},
		{"garbage and known", garbage, true},
		{"empty and known", empty, true},
	} {
		spoil, known := test.spoil, test.known
		t.Run(test.name, func(t *testing.T) {
			dir := t.TempDir()
			s := newStore(t, dir, nil)
			ctx := context.Background()
			w, _ := storagetest.NewWriter(t, s, storagetest.Creating(storagetest.Part(), "core"))
			w.Append("one")
			w.Surrender()
			if err := spoil(filepath.Join(partDir(dir), kafkalog.PartitionMetadataName)); err != nil {
				t.Fatal(err)
			}
			r := storagetest.Recover(storagetest.Part(), "core")
			r.Held = w.Held()
			if _, err := s.Open(ctx, r); !errors.Is(err, storage.ErrHeldMismatch) {
				t.Errorf("re-adopt: %v", err)
			}
			if err := s.Delete(ctx, storagetest.Part()); err != nil || !exists(segmentFile(dir, 0)) {
				t.Errorf("delete: %v; what nobody can name has to stay", err)
			}
			if err := s.Stop(); err != nil {
				t.Fatal(err)
			}
			if !known { // no checkpoint says whose the directory is
				for _, name := range []string{"recovery-point-offset-checkpoint", "recovery-point-offset-checkpoint.by-id"} {
					if err := os.Remove(filepath.Join(dir, "logs", name)); err != nil {
						t.Fatal(err)
					}
				}
				s = newStore(t, dir, nil)
				for range 2 {
					if _, err := s.Open(ctx, storagetest.Recover(storagetest.Part(), "next")); !errors.Is(err, storage.ErrQuarantined) {
						t.Errorf("open: %v", err)
					}
				}
				return
			}
			s = newStore(t, dir, nil)
			if _, opened := storagetest.NewWriter(t, s, storagetest.Recover(storagetest.Part(), "next")); opened.Lease.Next != 1 {
				t.Errorf("opened %+v", opened.Lease)
			}
		})
	}
}

func TestCreateQuarantinesUnidentifiedDirectory(t *testing.T) {
	dir := t.TempDir()
	s := newStore(t, dir, nil)
	if err := os.Mkdir(partDir(dir), 0o700); err != nil {
		t.Fatal(err)
	}
	write(t, filepath.Join(partDir(dir), "lost+found"), "x")
	storagetest.NewWriter(t, s, storagetest.Creating(storagetest.Part(), "core"))
	if !exists(filepath.Join(dir, "quarantine", "orders-2.unknown", "lost+found")) {
		t.Errorf("quarantine holds %q", names(t, filepath.Join(dir, "quarantine")))
	}
}

func TestNewerFormatIsLeftAlone(t *testing.T) {
	dir := t.TempDir()
	s := newStore(t, dir, nil)
	w, _ := storagetest.NewWriter(t, s, storagetest.Creating(storagetest.Part(), "core"))
	w.Surrender()
	path := filepath.Join(partDir(dir), kafkalog.PartitionMetadataName)
	write(t, path, "version: 1\ntopic_id: whatever\n")
	for _, r := range []storage.OpenRequest{
		storagetest.Recover(storagetest.Part(), "a"), storagetest.Creating(storagetest.Part(), "a"),
	} {
		if _, err := s.Open(context.Background(), r); !errors.Is(err, storage.ErrFormat) {
			t.Errorf("open: %v", err)
		}
	}
	if err := s.Delete(context.Background(), storagetest.Part()); !errors.Is(err, storage.ErrFormat) {
		t.Errorf("delete: %v", err)
	}
	if !exists(path) {
		t.Error("the directory was moved")
	}
}

func TestOpenUpdatesEpochCheckpointAndRejectsOlderEpoch(t *testing.T) {
	dir := t.TempDir()
	s := newStore(t, dir, nil)
	path := filepath.Join(partDir(dir), kafkalog.EpochCheckpointName)
	open := func(epoch record.Epoch) (*storagetest.Writer, storage.Opened) {
		r := storagetest.Creating(storagetest.Part(), fmt.Sprint("core", epoch))
		r.Epoch = epoch
		return storagetest.NewWriter(t, s, r)
	}
	checkpoint := func(want string) {
		t.Helper()
		text, err := os.ReadFile(path)
		if err != nil || string(text) != want {
			t.Errorf("checkpoint is %q, %v; want %q", text, err, want)
		}
	}
	w, _ := open(1)
	checkpoint("0\n1\n1 0\n")
	w.Append("one")
	w.Let()
	w, _ = open(3)
	checkpoint("0\n2\n1 0\n3 1\n")
	w.Let()
	w, _ = open(4) // nothing was written under 3
	checkpoint("0\n2\n1 0\n4 1\n")
	w.Append("two")
	w.Append("three")
	end := w.Position()
	w.Let()
	for name, text := range map[string]string{
		"stale":   "0\n3\n1 0\n4 1\n9 77\n", // beyond the recovered end
		"gone":    "",
		"garbage": "0\nnine\n",
	} {
		write(t, path, text)
		if name == "gone" {
			if err := os.Remove(path); err != nil {
				t.Fatal(err)
			}
		}
		r := storagetest.Recover(storagetest.Part(), name)
		r.Epoch = 5
		w, opened := storagetest.NewWriter(t, s, r)
		if opened.Cut != nil || opened.Lease.Position != end {
			t.Errorf("%s: opened %+v, cut %+v", name, opened.Lease, opened.Cut)
		}
		checkpoint("0\n3\n1 0\n4 1\n5 3\n")
		w.Let()
	}
	r := storagetest.Recover(storagetest.Part(), "old")
	r.Epoch = 3
	if o, err := s.Open(context.Background(), r); err == nil {
		t.Errorf("opened under an epoch older than the log's: %+v", o)
	}
	checkpoint("0\n3\n1 0\n4 1\n5 3\n")
}
