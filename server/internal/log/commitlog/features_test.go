package commitlog

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/filelog"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/dedup"
	"github.com/trunkline-mq/trunkline/server/internal/log/derived"
	"github.com/trunkline-mq/trunkline/server/internal/log/limits"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
	"github.com/trunkline-mq/trunkline/server/internal/txn"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim/membucket"
)

// bareLeader has the parts on which the features build. The test takes the role of the writer.
type bareLeader struct {
	core
	log     Log
	queue   writeQueue
	derived *derivedState
	txns    *Transactions
}

func newBareLeader(t *testing.T, l Log, o Options) *bareLeader {
	o.PublishTimeout = time.Minute
	o.Logger = slog.New(slog.DiscardHandler)
	b := &bareLeader{log: l}
	b.initCore(storage.Partition{Topic: "t"}, route{role: roleLeading, log: l, began: time.Now(), opened: l.End()}, o, b.queue.closedBy)
	b.queue = writeQueue{cfg: &b.cfg, route: &b.route, work: sync.NewCond(&b.queue.mu)}
	b.derived = newDerivedState(&b.core, b.watermark.load, nil, func(error) { b.txns.show() })
	b.txns = newTransactions(&b.core, b.derived.txns, &b.queue)
	t.Cleanup(b.derived.close)
	return b
}

func oneRecord() record.Batch {
	var builder record.Builder
	builder.Reset(nil)
	builder.Append(&record.Record{Timestamp: time.Now().UnixMilli()})
	return builder.Finish(0, 0)
}

// append appends a batch with one offset, and does not commit it.
func (b *bareLeader) append(t *testing.T, batch record.Batch) {
	t.Helper()
	b.writeMu.Lock()
	defer b.writeMu.Unlock()
	batch.SetBase(b.log.End())
	g := logio.WriteGroup{Bytes: batch, Base: batch.BaseOffset(), Next: batch.NextOffset(), MaxTimestamp: batch.MaxTimestamp()}
	b.txns.beforeAppend(&g)
	if err := b.log.Append(t.Context(), g); err != nil {
		t.Fatal(err)
	}
	b.derived.afterAppend(b.log, &g, dedup.Written, nil)
}

// commit raises the high watermark to the end of the log.
func (b *bareLeader) commit() {
	synctest.Wait()
	b.watermark.mu.Lock()
	defer b.watermark.mu.Unlock()
	b.txns.commitLocked(b.log.End())
	b.watermark.setLocked(b.log.End())
}

func transactionalRecord() record.Batch {
	batch := oneRecord()
	batch.SetProducer(firstProducer, 0, 0)
	batch.SetTransactional(true)
	return batch
}

func TestTransactionsDelayReadersUntilTheMarkerIsCommitted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBareLeader(t, &memoryLog{}, Options{})
		b.append(t, oneRecord())
		b.append(t, transactionalRecord())
		b.commit()
		abort := txn.Marker{Producer: txn.Producer{ID: firstProducer}, Serial: 1}
		if err := b.txns.WriteMarker(nil, abort, make(Outcomes, 1)); err != nil {
			t.Fatal(err)
		}
		b.append(t, b.queue.dequeue().firstBatch())
		if from, n := b.txns.Delayed(); from != 1 || n != 1 || b.txns.CheckDecided(2) == nil {
			t.Errorf("before the commit, %d offsets wait at %d", n, from)
		}
		b.commit()
		if from, n := b.txns.Delayed(); from != 3 || n != 0 || b.txns.Hidden(0, 3) != 2 {
			t.Errorf("after the commit, %d offsets wait at %d, and %d are hidden", n, from, b.txns.Hidden(0, 3))
		}
	})
}

func TestResetMakesAllTrackersForgetReplacedRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBareLeader(t, &memoryLog{}, Options{})
		expect := func(l Log, want int) {
			t.Helper()
			synctest.Wait()
			s, err := b.derived.producers.Current(scanner{l})
			if err != nil {
				t.Fatal(err)
			}
			if producers, open := s.Producers.Describe(), b.txns.Open(); len(producers) != want || len(open) != want {
				t.Errorf("got the producers %v and the transactions %v, want %d of each", producers, open, want)
			}
		}
		b.append(t, transactionalRecord())
		expect(b.log, 1)
		other := &memoryLog{batches: []record.Batch{oneRecord()}}
		b.derived.reset(other)
		expect(other, 0)
	})
}

func TestTrimWaitsForARebuildButNotForUnreadableRecords(t *testing.T) {
	for _, row := range []struct {
		name string
		log  *memoryLog
		want error
	}{
		{"slow rebuild", &memoryLog{hang: true}, derived.ErrReading},
		{"unreadable log", &memoryLog{down: errors.New("offline")}, nil},
	} {
		synctest.Test(t, func(t *testing.T) {
			row.log.batches = []record.Batch{oneRecord()}
			b := newBareLeader(t, row.log, Options{})
			err := b.derived.beforeTrim(t.Context(), row.log, 1)
			if !errors.Is(err, row.want) || isDiskFailure(err) {
				t.Errorf("%s: got %v, want %v", row.name, err, row.want)
			}
		})
	}
}

func TestStreamRulesRemoveTheOldestAndTheRequestedMessages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBareLeader(t, &memoryLog{}, Options{Set: Settings{Limits: &limits.Rules{MaxMsgs: 2}}})
		b.removals.inUse.Store(true)
		for range 3 {
			b.append(t, oneRecord())
		}
		b.commit()
		rules := newStreamRules(&b.core, b.txns, &b.queue, func() error { return nil })
		defer rules.stop()
		defer b.cancel()
		if _, err := rules.answer(t.Context(), Question{Action: AskRemove, Offsets: []record.Offset{2}}); err != nil {
			t.Fatal(err)
		}
		if stored := b.removals.ForGood(); stored.Live(0, 3) != 1 || stored.Has(1) {
			t.Errorf("%d messages remain from offset %d on, want only offset 1", stored.Live(0, 3), stored.Next(0))
		}
	})
}

func TestTieringEvictsUploadedRecordsAndEndsWithTheLeadership(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		bucket := tier.NewBucket(tier.Options{
			Store: membucket.New(), DeleteDelay: time.Hour, Logger: slog.New(slog.DiscardHandler),
			Owns:    func(context.Context, string, bool) error { return nil },
			KeepAll: func() bool { return false },
			Disk:    func() (free, size int64) { return 0, 0 },
		})
		defer bucket.Close()
		set := tier.Settings{
			Identity:  tier.Identity{ID: "id", Owner: "owner"},
			Retention: logdir.Retention{Bytes: -1}, Local: logdir.Retention{Time: time.Second},
		}
		if _, err := bucket.WriteManifest(t.Context(), tier.FolderOf(set.ID, 0), manifest.New(set.Owner), ""); err != nil {
			t.Fatal(err)
		}
		files := openFiles(t)
		b := newBareLeader(t, Lent(files), Options{Bucket: bucket, Set: Settings{Tier: &set}})
		b.append(t, oneRecord())
		b.commit()
		if err := files.Roll(t.Context()); err != nil {
			t.Fatal(err)
		}
		tr := &Tiering{core: &b.core, txns: b.txns, derived: b.derived}
		defer b.cancel()
		whole := tr.wholeLog()
		<-time.After(time.Minute)
		if whole.LogStart() != 0 || tr.EvictedBelow() != 1 || !tr.IsCold(0) {
			t.Fatalf("the log starts at %d, and is evicted below %d: %+v", whole.LogStart(), tr.EvictedBelow(), tr.Uploaded().Status())
		}
		e, err := whole.Extent(t.Context(), 0, 1, 1<<10)
		if err != nil {
			t.Fatal(err)
		}
		e.Release()
		b.route.current.Store(&route{role: roleForwarding})
		if err := tr.trim(t.Context(), 1); !errors.Is(err, ErrNotLeader) {
			t.Errorf("a trim at the former leader returns %v", err)
		}
		tr.stop()

		// A last step can follow the loss of the leadership, before the state of transactions was ever known.
		b.watermark.hasStable.Store(true)
		former := whole.(*tieredLog)
		former.hideCold(t.Context())
		if former.completed.Load() != nil {
			t.Error("the former leader has compared its hidden records")
		}
	})
}

// openFiles returns an empty log in a temporary directory.
func openFiles(t *testing.T) *logdir.Log {
	t.Helper()
	store, err := filelog.New(filelog.Options{Data: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	dir := logdir.NewDir(logdir.Options{Instance: "test"})
	t.Cleanup(func() { _ = errors.Join(dir.Close(), store.Stop()) })
	if err := dir.Attach(t.Context(), &logdir.Plugin{Store: store, Kill: func(error) {}}); err != nil {
		t.Fatal(err)
	}
	name := storage.Partition{Topic: "t", TopicID: strings.Repeat("1", 32)}
	files, _, err := dir.Open(t.Context(), name, logdir.OpenOptions{Create: true, Settings: logdir.Settings{SegmentBytes: 1 << 20}})
	if err != nil {
		t.Fatal(err)
	}
	return files
}
