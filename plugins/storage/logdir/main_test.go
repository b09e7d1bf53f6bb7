package logdir_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/internal/system/vfs/faultfs"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/filelog"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var part = storage.Partition{Topic: "t", TopicID: strings.Repeat("0f", 16)}

// bench is a core and a store that share a file system which can fail.
type bench struct {
	t    *testing.T
	data string
	fs   *faultfs.FS
	dir  *logdir.Dir
	end  func()

	files *logdir.Budget // for startWithJournal; nil: the default

	mu     sync.Mutex
	store  *filelog.Store
	killed int
}

func newBench(t *testing.T) *bench {
	b := &bench{t: t, data: t.TempDir(), fs: faultfs.New(vfs.OS())}
	b.dir = logdir.NewDir(logdir.Options{FS: b.fs, Instance: "core-1", Budget: logdir.NewBudget(2)})
	b.restartStore()
	b.runDir()
	t.Cleanup(func() {
		b.end()
		_ = b.dir.Close()
		b.stopStore()
	})
	return b
}

// runDir looks after the directory, as the broker does, until b.end.
func (b *bench) runDir() {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	dir := b.dir
	go func() {
		defer close(done)
		_ = dir.Run(ctx)
	}()
	b.end = func() { cancel(); <-done }
}

// patience is how long a test waits for an expected event. It is long enough for a slow machine.
const patience = 2 * time.Minute

// eventually waits until ok.
func eventually(t *testing.T, what string, ok func() bool) {
	t.Helper()
	tick := time.Tick(2 * time.Millisecond)
	for end := time.Now().Add(patience); !ok(); <-tick {
		if time.Now().After(end) {
			t.Fatalf("not in time: %s", what)
		}
	}
}

// restartStore replaces the store as a supervisor does after a death.
func (b *bench) restartStore() {
	b.t.Helper()
	b.stopStore()
	b.dir.Detach()
	s, err := filelog.New(filelog.Options{Data: b.data, FS: b.fs})
	if err != nil {
		b.t.Fatal(err)
	}
	b.mu.Lock()
	b.store = s
	b.mu.Unlock()
	p := &logdir.Plugin{Store: s, Kill: func(error) {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.killed++
	}}
	if err := b.dir.Attach(context.Background(), p); err != nil {
		b.t.Fatal(err)
	}
}

func (b *bench) stopStore() {
	b.mu.Lock()
	s := b.store
	b.store = nil
	b.mu.Unlock()
	if s != nil {
		_ = s.Stop()
	}
}

func (b *bench) open(create bool, segmentBytes int64) *logdir.Log {
	b.t.Helper()
	l, _, err := b.dir.Open(context.Background(), part, logdir.OpenOptions{Create: create, Settings: logdir.Settings{SegmentBytes: segmentBytes}})
	if err != nil {
		b.t.Fatal(err)
	}
	return l
}

// group makes a batch of values at the end of l.
func group(l *logdir.Log, values ...string) logio.WriteGroup {
	var b record.Builder
	b.Reset(nil)
	for i, v := range values {
		b.Append(&record.Record{Timestamp: int64(1000 + i), Value: []byte(v)})
	}
	batch := b.Finish(l.End(), l.Epoch())
	return logio.WriteGroup{Bytes: batch, Base: batch.BaseOffset(), Next: batch.NextOffset(), MaxTimestamp: batch.MaxTimestamp()}
}

// addParts appends one group that has a part for each value.
func addParts(l *logdir.Log, values ...string) error {
	g := group(l, values[0])
	for _, v := range values[1:] {
		more := group(l, v).Bytes
		record.Batch(more).SetBase(g.Next)
		g.More, g.Next = append(g.More, more), g.Next+1
	}
	return l.Append(context.Background(), g)
}

func add(l *logdir.Log, values ...string) error {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	return l.Append(ctx, group(l, values...))
}

func mustAdd(t *testing.T, l *logdir.Log, values ...string) {
	t.Helper()
	if err := add(l, values...); err != nil {
		t.Fatal(err)
	}
}

// read returns every value from off on.
func read(t *testing.T, l *logdir.Log, off record.Offset) (values []string) {
	t.Helper()
	ctx := context.Background()
	r, err := l.NewReader(ctx, off)
	if err != nil {
		t.Fatal(err)
	}
	var rec record.Record
	for {
		b, err := r.Next(ctx, l.End())
		if errors.Is(err, logio.ErrEnd) {
			return values
		}
		if err != nil {
			t.Fatal(err)
		}
		for it := record.NewIterator(b); ; {
			o, ok := it.Next(&rec)
			if !ok {
				break
			}
			if o >= off {
				values = append(values, string(rec.Value))
			}
		}
	}
}

func want(t *testing.T, got []string, values ...string) {
	t.Helper()
	if strings.Join(got, " ") != strings.Join(values, " ") {
		t.Errorf("read %q, want %q", got, values)
	}
}

func (b *bench) freshStore() *filelog.Store {
	b.stopStore()
	b.dir.Detach()
	s, err := filelog.New(filelog.Options{Data: b.data, FS: b.fs})
	if err != nil {
		b.t.Fatal(err)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.store = s
	return s
}

func (b *bench) waitKilled(n int) {
	b.t.Helper()
	eventually(b.t, "the store is killed", func() bool {
		b.mu.Lock()
		defer b.mu.Unlock()
		return b.killed >= n
	})
}
