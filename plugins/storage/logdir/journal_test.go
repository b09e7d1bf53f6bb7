package logdir_test

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/internal/system/vfs/faultfs"
	"github.com/trunkline-mq/trunkline/plugins/storage"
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
	o.GroupMax = 1 << 10
	b.startWithJournal(o, log)
	return b
}

func (b *bench) startWithJournal(o logdir.JournalOptions, log *slog.Logger) {
	o.Dir = filepath.Join(b.data, "logs")
	if o.BytesMax == nil {
		o.BytesMax = func() int { return cmp.Or(o.Bytes, journal.FileBytes) }
	}
	if o.Mark == nil {
		o.Mark = func(bool) error { return nil }
	}
	b.dir = logdir.NewDir(logdir.Options{FS: b.fs, Instance: b.data, Budget: b.files, Journal: o, Logger: log})
	b.runDir()
	b.t.Cleanup(func() {
		b.end()
		_ = b.dir.Close()
		b.stopStore()
	})
}

func (b *bench) journalEntries() []journal.Entry {
	content, _ := os.ReadFile(filepath.Join(b.data, "logs", journal.Name))
	entries, _ := journal.Parse(content)
	return entries
}

// crashedCopy returns a data directory whose last three groups are only in the journal, its segment, and all values.
func crashedCopy(t *testing.T) (data, segment string, values []string) {
	b := journalBench(t, t.TempDir(), logdir.JournalOptions{Eager: true, Bytes: 1 << 16}, nil)
	b.restartStore()
	l := b.open(true, 1<<20)
	more := func() bool {
		values = append(values, fmt.Sprint("value ", len(values)), "second part")
		if err := addParts(l, values[len(values)-2:]...); err != nil {
			t.Fatal(err)
		}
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
		"an older copy of the segment": {func(_ *testing.T, _, segment string) error { return os.Truncate(segment, 0) }, "was replaced"},
		"another log": {func(_ *testing.T, _, segment string) error {
			return os.WriteFile(segment, bytes.Repeat([]byte{1}, 1<<16), 0o600)
		}, "was replaced"},
		"a deleted segment": {func(_ *testing.T, _, segment string) error { return os.Remove(segment) }, "was replaced"},
		"a damaged entry": {func(t *testing.T, path, _ string) error {
			overwrite(t, path, journal.HeaderBytes+20, []byte("damage"))
			return nil
		}, "damaged at position 40"},
		"a shortened journal": {func(_ *testing.T, path, _ string) error { return os.Truncate(path, 50) }, "has only 50 of its"},
		"a damaged header":    {func(_ *testing.T, path, _ string) error { return os.Truncate(path, 5) }, "damaged in its header"},
		"no journal":          {func(_ *testing.T, path, _ string) error { return os.Remove(path) }, "the journal is missing"},
	} {
		t.Run(name, func(t *testing.T) {
			data, segment, _ := crashedCopy(t)
			if err := c.change(t, filepath.Join(data, "logs", journal.Name), segment); err != nil {
				t.Fatal(err)
			}
			before, _ := os.ReadFile(segment)
			var logged bytes.Buffer
			b := journalBench(t, data, logdir.JournalOptions{Marked: true}, slog.New(slog.NewTextHandler(&logged, nil)))
			b.end() // nothing else writes the log
			b.restartStore()
			if after, _ := os.ReadFile(segment); !bytes.Equal(before, after) || !strings.Contains(logged.String(), c.logged) {
				t.Errorf("the segment had %d bytes and has %d; log:\n%s", len(before), len(after), &logged)
			}
			if _, err := os.Stat(filepath.Join(data, "logs", journal.KeptName)); (err == nil) != (name != "no journal") {
				t.Errorf("the kept journal: %v", err)
			}
			if _, cut, err := b.dir.Open(t.Context(), part, logdir.OpenOptions{}); err == nil && (cut == nil || !cut.Dirty) {
				t.Errorf("the log opens as if it had all records: %+v", cut)
			}
		})
	}
}

func TestUnrestoredRecordsAreReportedOnceAlsoAfterAStop(t *testing.T) {
	data, _, _ := crashedCopy(t)
	overwrite(t, filepath.Join(data, "logs", journal.Name), journal.HeaderBytes+20, []byte("damage"))
	for start := range 3 {
		b := journalBench(t, data, logdir.JournalOptions{Marked: start == 0}, nil)
		b.restartStore()
		if start > 0 { // the first process opens no log
			_, cut, err := b.dir.Open(t.Context(), part, logdir.OpenOptions{})
			if dirty := cut != nil && cut.Dirty; err != nil || dirty != (start == 1) {
				t.Errorf("start %d: %+v, %v", start, cut, err)
			}
		}
		b.end()
		_ = b.dir.Close()
		b.stopStore()
	}
	if _, err := os.Stat(filepath.Join(data, "logs", "journal.suspect")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the marks remain: %v", err)
	}
}

func TestJournalThatComesBackTooLateChangesNothing(t *testing.T) {
	data, segment, _ := crashedCopy(t)
	before, _ := os.ReadFile(segment)
	journalBench(t, data, logdir.JournalOptions{Marked: false}, nil).restartStore()
	after, _ := os.ReadFile(segment)
	if _, err := os.Stat(filepath.Join(data, "logs", journal.KeptName)); err != nil || !bytes.Equal(before, after) {
		t.Errorf("the segment had %d bytes and has %d; the kept journal: %v", len(before), len(after), err)
	}
}

func TestSegmentThatCannotBeWrittenBlocksOnlyItsLog(t *testing.T) {
	for _, cause := range []error{syscall.EIO, syscall.ENOSPC} {
		data, segment, values := crashedCopy(t)
		b := journalBench(t, data, logdir.JournalOptions{Marked: true}, nil)
		b.fs.Inject(faultfs.Fault{Match: func(c faultfs.Call) bool { return c.Op == faultfs.Write && c.Path == segment }, Times: -1, Err: cause})
		b.restartStore()
		if _, _, err := b.dir.Open(t.Context(), part, logdir.OpenOptions{}); !errors.Is(err, cause) {
			t.Fatalf("open before the replay: %v", err)
		}
		other := storage.Partition{Topic: "other", TopicID: strings.Repeat("1e", 16)}
		if _, _, err := b.dir.Open(t.Context(), other, logdir.OpenOptions{Create: true}); err != nil {
			t.Error(err)
		}
		if len(b.fs.Calls(faultfs.On(faultfs.Remove, ".reserve"))) == 0 && cause == syscall.ENOSPC {
			t.Error("the reserve was not used")
		}
		b.fs.Clear()
		if got := read(t, b.open(false, 1<<20), 0); !slices.Equal(got, values) || len(b.journalEntries()) > 0 {
			t.Errorf("read %q, want %q; %d entries remain", got, values, len(b.journalEntries()))
		}
	}
}

func TestEntriesWaitForAMissingLogUntilItIsReplaced(t *testing.T) {
	for name, end := range map[string]func(b *bench, dir string, values []string) error{
		"put back": func(b *bench, dir string, values []string) error {
			err := os.Rename(dir+".away", dir)
			if got := read(b.t, b.open(false, 1<<20), 0); !slices.Equal(got, values) {
				b.t.Errorf("read %q, want %q", got, values)
			}
			return err
		},
		"created again": func(b *bench, _ string, _ []string) error {
			_, _, err := b.dir.Open(b.t.Context(), part, logdir.OpenOptions{Create: true, Replace: true})
			return err
		},
		"deleted": func(b *bench, _ string, _ []string) error { return b.dir.Delete(b.t.Context(), part) },
	} {
		t.Run(name, func(t *testing.T) {
			data, segment, values := crashedCopy(t)
			dir := filepath.Dir(segment)
			if err := os.Rename(dir, dir+".away"); err != nil {
				t.Fatal(err)
			}
			var b *bench
			for range 2 { // the entries also outlast a restart
				if b != nil {
					b.end()
					_ = b.dir.Close()
					b.stopStore()
				}
				b = journalBench(t, data, logdir.JournalOptions{Marked: true}, nil)
				b.restartStore()
				if _, _, err := b.dir.Open(t.Context(), part, logdir.OpenOptions{}); !errors.Is(err, storage.ErrDataMissing) {
					t.Fatal(err)
				}
			}
			if err := end(b, dir, values); err != nil || len(b.journalEntries()) > 0 {
				t.Errorf("%v; %d entries remain", err, len(b.journalEntries()))
			}
		})
	}
}

func TestDeletedJournalIsCreatedAgain(t *testing.T) {
	b := journalBench(t, t.TempDir(), logdir.JournalOptions{Eager: true, Bytes: 1 << 10}, nil)
	b.restartStore()
	l := b.open(true, 1<<20)
	for range 2 {
		eventually(t, "the journal has entries", func() bool {
			mustAdd(t, l, "v")
			return len(b.journalEntries()) > 0
		})
		if err := os.Remove(filepath.Join(b.data, "logs", journal.Name)); err != nil {
			t.Fatal(err)
		}
	}
}

// The checkpoint that finds the journal deleted closes its file, so the journal must not take entries meanwhile.
func TestDeletedJournalTakesNoEntryBeforeItIsClosed(t *testing.T) {
	accepts := make(chan bool, 1)
	var b *bench
	b = journalBench(t, t.TempDir(), logdir.JournalOptions{Eager: true, Bytes: 1 << 10}, slog.New(slog.NewTextHandler(writerFunc(func(line []byte) {
		if bytes.Contains(line, []byte("was deleted or replaced")) {
			accepts <- b.dir.JournalAccepts()
		}
	}), nil)))
	b.restartStore()
	l := b.open(true, 1<<20)
	eventually(t, "the journal has entries", func() bool {
		mustAdd(t, l, "v")
		return len(b.journalEntries()) > 0
	})
	if err := os.Remove(filepath.Join(b.data, "logs", journal.Name)); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the deletion is noticed", func() bool {
		mustAdd(t, l, "v")
		return len(accepts) > 0
	})
	if <-accepts {
		t.Error("the journal takes entries while it is being closed")
	}
}

type writerFunc func([]byte)

func (w writerFunc) Write(b []byte) (int, error) {
	w(b)
	return len(b), nil
}

// If two syncs of a file overlap, the kernel reports a write error to only one of them. The second sync must therefore
// wait until the failed sync has fenced the directory.
func TestSyncsOfASegmentDoNotOverlap(t *testing.T) {
	var failing atomic.Bool
	var others sync.WaitGroup
	var l *logdir.Log
	b := newBench(t)
	b.end()
	b.dir = logdir.NewDir(logdir.Options{FS: b.fs, Instance: "core-2", ObserveSync: func(time.Duration) {
		if failing.Swap(false) { // the failed sync has returned, and nothing is fenced yet
			ended := make(chan struct{})
			others.Go(func() {
				defer close(ended)
				if err := l.Sync(); err == nil {
					t.Error("a sync has succeeded after a failed one")
				}
			})
			select {
			case <-ended:
			case <-time.After(50 * time.Millisecond):
			}
		}
	}})
	b.restartStore()
	l = b.open(true, 1<<20)
	if err := l.Alter(logdir.Settings{SegmentBytes: 1 << 20, Sync: logdir.Sync{Mode: logdir.SyncNever}}); err != nil {
		t.Fatal(err)
	}
	mustAdd(t, l, "v")
	b.fs.Inject(faultfs.Fault{Match: faultfs.On(faultfs.Sync, "*"+kafkalog.LogSuffix), Err: syscall.EIO})
	if failing.Store(true); l.Sync() == nil {
		t.Error("the sync has not failed")
	}
	others.Wait()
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

func TestLargeGroupsAreWrittenOnce(t *testing.T) {
	b := journalBench(t, t.TempDir(), logdir.JournalOptions{Eager: true}, nil)
	b.restartStore()
	l := b.open(true, 1<<20)
	toSegment := faultfs.On(faultfs.Write, "*"+kafkalog.LogSuffix)
	before := len(b.fs.Calls(toSegment))
	for range 5 {
		mustAdd(t, l, strings.Repeat("v", 15_000))
	}
	writes := b.fs.Calls(toSegment)[before:]
	if len(writes) != 5 || len(b.journalEntries()) > 0 {
		t.Errorf("%d writes to the segment, %d entries", len(writes), len(b.journalEntries()))
	}
}
