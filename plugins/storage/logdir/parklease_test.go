package logdir_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/internal/system/vfs/faultfs"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/filelog"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/kafkalog"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// countingStore counts calls of a store.
type countingStore struct {
	*filelog.Store
	opens, closes, expires atomic.Int32
	notes                  atomic.Int32
	notedEnd               atomic.Int64 // of partition 0
}

func (s *countingStore) Open(ctx context.Context, r storage.OpenRequest) (storage.Opened, error) {
	s.opens.Add(1)
	return s.Store.Open(ctx, r)
}

func (s *countingStore) Close(ctx context.Context, r storage.CloseRequest) error {
	s.closes.Add(1)
	return s.Store.Close(ctx, r)
}

func (s *countingStore) Expire(ctx context.Context, r storage.ExpireRequest) (record.Offset, error) {
	s.expires.Add(1)
	return s.Store.Expire(ctx, r)
}

func (s *countingStore) Note(ctx context.Context, n storage.Note) error {
	err := s.Store.Note(ctx, n)
	s.notes.Add(1)
	if err == nil && n.Partition.ID == 0 {
		s.notedEnd.Store(int64(n.Next))
	}
	return err
}

func (b *bench) attachCounting() *countingStore {
	s := &countingStore{Store: b.freshStore()}
	kill := func(cause error) { b.t.Errorf("the store is killed: %v", cause) }
	if err := b.dir.Attach(b.t.Context(), &logdir.Plugin{Store: s, Kill: kill}); err != nil {
		b.t.Fatal(err)
	}
	return s
}

// parkWithLeases returns four logs with the record "a" that share two descriptors. The first two are parked.
func parkWithLeases(t *testing.T) (*bench, *countingStore, []*logdir.Log) {
	b := &bench{t: t, data: t.TempDir(), fs: faultfs.New(vfs.OS()), files: logdir.NewBudget(2)}
	b.startWithJournal(logdir.JournalOptions{GroupMax: 1 << 10, Eager: true, Bytes: 1 << 16}, nil)
	store := b.attachCounting()
	logs := b.openMany(4, true, logdir.Settings{SegmentBytes: 1 << 20})
	addToEach(t, logs, "a")
	return b, store, logs
}

func addToEach(t *testing.T, logs []*logdir.Log, value string) {
	t.Helper()
	for _, l := range logs {
		mustAdd(t, l, value)
	}
}

func TestParkingNeedsNoCallOfTheStore(t *testing.T) {
	b, store, logs := parkWithLeases(t)
	b.fs.Forget()
	addToEach(t, logs, "b")
	addToEach(t, logs, "c")
	if syncs := b.fs.Calls(faultfs.On(faultfs.Sync, "*.log")); len(syncs) != 2*len(logs) {
		t.Errorf("want one sync for each append, got %v", syncs)
	}
	for _, l := range logs {
		want(t, read(t, l, 0), "a", "b", "c")
	}
	if opens, closes := store.opens.Load(), store.closes.Load(); opens != 4 || closes != 0 {
		t.Errorf("%d opens and %d closes for 4 logs", opens, closes)
	}
	eventually(t, "two segments are open at most", func() bool { return b.descriptors() <= 2 })
}

func TestParkedLogSendsItsNotes(t *testing.T) {
	_, store, _ := parkWithLeases(t)
	eventually(t, "the store has the end of the log", func() bool { return store.notedEnd.Load() == 1 })
}

func TestEachOfManyLogsSendsItsNote(t *testing.T) {
	const logs = 101 // so that a step has several notes
	b := &bench{t: t, data: t.TempDir(), fs: faultfs.New(vfs.OS()), files: logdir.NewBudget(logs)}
	b.startWithJournal(logdir.JournalOptions{}, nil)
	store := b.attachCounting()
	addToEach(t, b.openMany(logs, true, logdir.Settings{SegmentBytes: 1 << 20}), "a")
	eventually(t, "the store has one note of each log", func() bool { return store.notes.Load() == logs })
}

func TestCloseReturnsTheLeaseOfAParkedLog(t *testing.T) {
	b, _, logs := parkWithLeases(t)
	if err := logs[0].Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	want(t, read(t, b.open(false, 1<<20), 0), "a")
}

func TestParkedLogGetsANewLeaseFromTheNextStore(t *testing.T) {
	for name, isFenced := range map[string]bool{"restart": false, "fence": true} {
		t.Run(name, func(t *testing.T) {
			b, _, logs := parkWithLeases(t)
			if isFenced {
				b.dir.Fence(syscall.EIO)
			}
			b.attachCounting()
			addToEach(t, logs, "b")
			for _, l := range logs {
				if err := l.Roll(t.Context()); err != nil { // the store checks the lease
					t.Fatal(err)
				}
				want(t, read(t, l, 0), "a", "b")
			}
		})
	}
}

func TestParkedLogAsksTheStoreIfItCannotOpenItsFile(t *testing.T) {
	b, store, logs := parkWithLeases(t)
	eventually(t, "the store has the end of the log", func() bool { return store.notedEnd.Load() == 1 })
	b.fs.Inject(faultfs.Fault{Match: faultfs.On(faultfs.Open, "*.log"), Err: syscall.EMFILE})
	mustAdd(t, logs[0], "b")
	want(t, read(t, logs[0], 0), "a", "b")
	if opens, closes := store.opens.Load(), store.closes.Load(); opens != 5 || closes != 1 {
		t.Errorf("%d opens and %d closes", opens, closes)
	}
}

func TestParkedLogGoesOfflineIfItsFileHasLostRecords(t *testing.T) {
	changes := map[string]func(path string) error{
		"deleted":   os.Remove,
		"shortened": func(path string) error { return os.Truncate(path, 10) },
		"replaced": func(path string) error {
			old, err := os.ReadFile(path)
			return errors.Join(err, os.WriteFile(path+".new", make([]byte, len(old)), 0o600), os.Rename(path+".new", path))
		},
	}
	for name, change := range changes {
		t.Run(name, func(t *testing.T) {
			b, _, logs := parkWithLeases(t)
			if err := change(filepath.Join(b.data, "logs", part.String(), kafkalog.SegmentName(0))); err != nil {
				t.Fatal(err)
			}
			if err := add(logs[0], "b"); err == nil || logs[0].Stats().Down == nil {
				t.Errorf("the append returns %v, and the log has %+v", err, logs[0].Stats())
			}
			addToEach(t, logs[1:], "b")
		})
	}
}

func TestExpireAsksTheStoreOnlyAboutSealedSegments(t *testing.T) {
	_, store, logs := parkWithLeases(t)
	l := logs[0]
	for sealed := range int32(2) {
		if start, err := l.Expire(t.Context(), time.Hour, -1, l.End()); start != 0 || err != nil || store.expires.Load() != sealed {
			t.Errorf("%d sealed segments: start %d, error %v, %d calls", sealed, start, err, store.expires.Load())
		}
		if err := l.Roll(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
}

func TestCloseStartsNoSearchForOfflineLogs(t *testing.T) {
	b := newBench(t)
	b.end() // a search would reset the flag
	if err := b.open(true, 1<<20).Close(t.Context()); err != nil || b.dir.SearchesOfflineLogs() {
		t.Errorf("error %v, search %v", err, b.dir.SearchesOfflineLogs())
	}
}

func TestParkedLogClosesWithoutItsStore(t *testing.T) {
	b, _, logs := parkWithLeases(t)
	b.dir.Detach()
	late, cancel := context.WithCancel(t.Context())
	cancel()
	if err := logs[0].Close(late); err != nil {
		t.Errorf("a parked log: %v", err)
	}
	if logs[3].Close(late) == nil {
		t.Error("an open log reports no error")
	}
}
