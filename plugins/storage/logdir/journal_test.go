package logdir_test

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/internal/vfs"
	"github.com/trunkline-mq/trunkline/plugins/internal/vfs/faultfs"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/filelog"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/journal"
	"github.com/trunkline-mq/trunkline/protocol/kafkalog"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// journalBench returns a bench with a journal on a data directory. It has no store yet.
func journalBench(t *testing.T, data string, o logdir.JournalOptions, log *slog.Logger) *bench {
	probe, err := vfs.OS().Open(data, vfs.Read)
	if err != nil {
		t.Fatal(err)
	}
	defer probe.Close()
	if !vfs.InPlace(probe) {
		t.Skip("the journal needs ext4 or XFS")
	}
	b := &bench{t: t, data: data, fs: faultfs.New(vfs.OS())}
	o.Dir, o.Permitted, o.Mark = filepath.Join(data, "logs"), func() bool { return true }, func(bool) error { return nil }
	o.GroupMax = 1 << 10
	b.dir = logdir.NewDir(logdir.Options{FS: b.fs, Instance: data, Journal: o, Logger: log})
	b.runDir()
	t.Cleanup(func() {
		b.end()
		_ = b.dir.Close()
		b.stopStore()
	})
	return b
}

func (b *bench) journalEntries() []journal.Entry {
	content, _ := os.ReadFile(filepath.Join(b.data, "logs", journal.Name))
	entries, _ := journal.Parse(content)
	return entries
}

// crashedCopy returns a data directory whose last three records are only in the journal, its segment, and all values.
func crashedCopy(t *testing.T) (data, segment string, values []string) {
	b := journalBench(t, t.TempDir(), logdir.JournalOptions{Eager: true, Bytes: 1 << 16}, nil)
	b.restartStore()
	l := b.open(true, 1<<20)
	more := func() bool {
		values = append(values, fmt.Sprint("value ", len(values)))
		mustAdd(t, l, values[len(values)-1])
		return len(b.journalEntries()) > 0
	}
	eventually(t, "the journal is used", more)
	b.end() // no more checkpoints
	b.stopStore()
	eventually(t, "it has three entries", func() bool { return more() && len(b.journalEntries()) >= 3 })
	data = t.TempDir()
	if err := os.CopyFS(filepath.Join(data, "logs"), os.DirFS(filepath.Join(b.data, "logs"))); err != nil {
		t.Fatal(err)
	}
	first := b.journalEntries()[0]
	segment = filepath.Join(data, "logs", first.Path())
	if err := os.Truncate(segment, first.Position); err != nil {
		t.Fatal(err)
	}
	return data, segment, values
}

func overwrite(t *testing.T, path string, at int64, b []byte) {
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err == nil {
		defer f.Close()
		_, err = f.WriteAt(b, at)
	}
	if err != nil {
		t.Fatal(err)
	}
}

func TestReplayRestoresRecordsAndKeepsTheTimeOfTheSegment(t *testing.T) {
	data, segment, values := crashedCopy(t)
	before := time.Unix(1000, 0)
	if err := os.Chtimes(segment, before, before); err != nil {
		t.Fatal(err)
	}
	b := journalBench(t, data, logdir.JournalOptions{Marked: true}, nil)
	b.restartStore()
	if info, err := os.Stat(segment); err != nil || !info.ModTime().Equal(before) {
		t.Errorf("the store would take a torn end for damage: %v, %v", info, err)
	}
	if got := read(t, b.open(false, 1<<20), 0); !slices.Equal(got, values) {
		t.Errorf("read %q, want %q", got, values)
	}
}

func TestReplayReportsWhatItCannotRestore(t *testing.T) {
	for name, c := range map[string]struct {
		change func(t *testing.T, journalPath, segment string) error
		logged string
	}{
		"an older copy of the segment": {func(_ *testing.T, _, segment string) error { return os.Truncate(segment, 0) }, "were replaced"},
		"another log": {func(_ *testing.T, _, segment string) error {
			return os.WriteFile(segment, bytes.Repeat([]byte{1}, 1<<16), 0o600)
		}, "were replaced"},
		"a moved partition": {func(_ *testing.T, path, segment string) error { return os.Rename(filepath.Dir(segment), path+"-moved") }, "were replaced"},
		"a damaged entry": {func(t *testing.T, path, _ string) error {
			overwrite(t, path, journal.HeaderBytes+20, []byte("damage"))
			return nil
		}, "damaged at position 32"},
		"a damaged header": {func(_ *testing.T, path, _ string) error { return os.Truncate(path, 5) }, "damaged in its header"},
		"no journal":       {func(_ *testing.T, path, _ string) error { return os.Remove(path) }, "the journal is missing"},
	} {
		t.Run(name, func(t *testing.T) {
			data, segment, _ := crashedCopy(t)
			if err := c.change(t, filepath.Join(data, "logs", journal.Name), segment); err != nil {
				t.Fatal(err)
			}
			before, _ := os.ReadFile(segment)
			var logged bytes.Buffer
			journalBench(t, data, logdir.JournalOptions{Marked: true}, slog.New(slog.NewTextHandler(&logged, nil))).restartStore()
			if after, _ := os.ReadFile(segment); !bytes.Equal(before, after) || !strings.Contains(logged.String(), c.logged) {
				t.Errorf("the segment had %d bytes and has %d; log:\n%s", len(before), len(after), &logged)
			}
			if _, err := os.Stat(filepath.Join(data, "logs", journal.KeptName)); (err == nil) != (name != "no journal") {
				t.Errorf("the kept journal: %v", err)
			}
		})
	}
}

func TestNoLogOpensBeforeTheReplaySucceeds(t *testing.T) {
	data, _, values := crashedCopy(t)
	b := journalBench(t, data, logdir.JournalOptions{Marked: true}, nil)
	b.fs.Inject(faultfs.Fault{Match: faultfs.On(faultfs.Write, "*"+kafkalog.LogSuffix), Err: syscall.ENOSPC})
	s, err := filelog.New(filelog.Options{Data: data})
	if err != nil {
		t.Fatal(err)
	}
	err = b.dir.Attach(context.Background(), &logdir.Plugin{Store: s})
	if _ = s.Stop(); err == nil || !strings.Contains(err.Error(), "free 8 MiB") {
		t.Fatalf("attach on a full disk: %v", err)
	}
	b.restartStore()
	if got := read(t, b.open(false, 1<<20), 0); !slices.Equal(got, values) {
		t.Errorf("read %q, want %q", got, values)
	}
}

func TestLogsSyncThemselvesIfTheJournalCannotBeCreated(t *testing.T) {
	b := journalBench(t, t.TempDir(), logdir.JournalOptions{Eager: true}, nil)
	b.restartStore()
	create := faultfs.On(faultfs.Write, journal.Name+vfs.TmpSuffix)
	b.fs.Inject(faultfs.Fault{Match: create, Err: syscall.ENOSPC})
	l := b.open(true, 1<<20)
	eventually(t, "the partial file is removed", func() bool {
		mustAdd(t, l, "v")
		_, err := os.Stat(filepath.Join(b.data, "logs", journal.Name+vfs.TmpSuffix))
		return len(b.fs.Calls(create)) > 0 && os.IsNotExist(err)
	})
	if mustAdd(t, l, "v"); l.Durable() != l.End() || b.dir.Healthy() != nil {
		t.Errorf("durable %d of %d; %v", l.Durable(), l.End(), b.dir.Healthy())
	}
}

// Logs append, roll and truncate at the same time, and fill the journal again and again.
func TestConcurrentLogsShareTheJournal(t *testing.T) {
	b := journalBench(t, t.TempDir(), logdir.JournalOptions{Eager: true, Bytes: 1 << 13}, nil)
	b.restartStore()
	var writers sync.WaitGroup
	for i := range 8 {
		l, _, err := b.dir.Open(t.Context(), storage.Partition{Topic: "t", TopicID: part.TopicID, ID: partition.ID(i)},
			logdir.OpenOptions{Create: true, Settings: logdir.Settings{SegmentBytes: 1 << 12}})
		if err != nil {
			t.Fatal(err)
		}
		writers.Go(func() {
			var want []string
			for n := range 100 {
				want = append(want, fmt.Sprint(i, " ", n))
				err := add(l, want[len(want)-1])
				if err == nil && n%40 == i+5 {
					want = want[:len(want)-2]
					err = l.Truncate(t.Context(), l.End()-2, l.Epoch()+1)
				}
				if err != nil || l.Durable() != l.End() {
					t.Errorf("durable %d of %d; %v", l.Durable(), l.End(), err)
					return
				}
			}
			if got := read(t, l, 0); !slices.Equal(got, want) {
				t.Errorf("read %q, want %q", got, want)
			}
		})
	}
	writers.Wait()
}
