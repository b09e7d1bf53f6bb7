package statelog

import (
	"context"
	"log/slog"
	"maps"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/filelog"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

var (
	errClosed      = errcode.New(errcode.ShuttingDown, "closed", "")
	errMoved       = errcode.New(errcode.StorageUnavailable, "moved", "")
	errUnconfirmed = errcode.New(errcode.StorageUnknown, "unconfirmed", "")
	quiet          = slog.New(slog.DiscardHandler)
)

// registers is a machine that keeps the last value of each key.
type registers struct {
	log    *Log
	mu     sync.Mutex
	values map[string]string
}

func (r *registers) set(key, value string) *errcode.Error {
	stored := make(chan *errcode.Error, 1)
	r.mu.Lock()
	r.values[key] = value
	r.log.Append(key, []byte(value), func(err *errcode.Error) { stored <- err })
	r.mu.Unlock()
	return <-stored
}

func (r *registers) Apply(_ record.Offset, entry *record.Record) error {
	key, value := entry.Key, entry.Value
	if len(key) > 0 {
		r.values[string(key)] = string(value)
	}
	return nil
}

func (r *registers) Damaged(record.Offset, error) {}

func (r *registers) Snapshot() error {
	r.mu.Lock()
	count := len(r.values)
	stored := make(chan *errcode.Error, count)
	for key, value := range r.values {
		r.log.Append(key, []byte(value), func(err *errcode.Error) { stored <- err })
	}
	r.mu.Unlock()
	for range count {
		if err := <-stored; err != nil {
			return err
		}
	}
	return nil
}

// files is a Storage with one replica.
type files struct {
	part    *commitlog.Partition
	trimmed chan record.Offset // the start of the log after each trim
}

func (f files) Open(context.Context) (*commitlog.Partition, error) { return f.part, nil }

func (f files) Trim(ctx context.Context, p *commitlog.Partition, before record.Offset) error {
	start, err := p.Trim(context.WithoutCancel(ctx), before)
	f.trimmed <- start
	return err
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func openFiles(t *testing.T) files {
	store, err := filelog.New(filelog.Options{Data: t.TempDir()})
	check(t, err)
	dir := logdir.NewDir(logdir.Options{Instance: "test"})
	check(t, dir.Attach(t.Context(), &logdir.Plugin{Store: store, Kill: func(error) {}}))
	name := storage.Partition{Topic: "registers", TopicID: "00000000000000000000000000000001"}
	set := logdir.Settings{SegmentBytes: 1 << 20, Sync: logdir.Sync{Mode: logdir.SyncNever}}
	log, _, err := dir.Open(t.Context(), name, logdir.OpenOptions{Create: true, Settings: set})
	check(t, err)
	part := commitlog.Open(name, commitlog.Lent(log),
		commitlog.Options{PublishTimeout: time.Minute, Set: commitlog.Settings{MessageBytes: 1 << 10}, Logger: quiet})
	t.Cleanup(func() {
		part.Close(errClosed)
		check(t, log.Close(context.Background()))
		check(t, dir.Close())
		check(t, store.Stop())
	})
	return files{part, make(chan record.Offset, 100)}
}

// beginTerm returns a machine with the stored state.
func beginTerm(t *testing.T, s Storage) *registers {
	r := &registers{values: make(map[string]string)}
	r.log = New(Options{
		Machine: r, Storage: s, Timeout: time.Minute, SnapshotBytes: 50,
		Name: "registers", Logger: quiet, ErrMoved: errMoved, ErrUnconfirmed: errUnconfirmed,
	})
	t.Cleanup(func() { r.log.Close(errClosed) })
	check(t, r.log.Begin())
	check(t, r.log.Replay())
	r.log.Serve()
	return r
}

func TestNextTermHasTheStateAfterEntriesWereTrimmed(t *testing.T) {
	s := openFiles(t)
	first := beginTerm(t, s)
	if err := first.set("once", "kept"); err != nil {
		t.Fatal(err)
	}
	for i := range 40 {
		if err := first.set("often", strconv.Itoa(i)); err != nil {
			t.Fatal(err)
		}
	}
	if start := <-s.trimmed; start == 0 {
		t.Error("the first entry was not deleted")
	}
	first.log.Close(errClosed)
	want := map[string]string{"once": "kept", "often": "39"}
	if got := beginTerm(t, s).values; !maps.Equal(got, want) {
		t.Errorf("the next term has %v, want %v", got, want)
	}
}

func TestStateIsNotServedIfTheLeadershipHasEndedDuringTheLoad(t *testing.T) {
	s := openFiles(t)
	l := New(Options{Storage: s, Logger: quiet, ErrMoved: errMoved})
	defer l.Close(errClosed)
	l.term.Store(&term{s.part, s.part.Leadership().Since - 1})
	if err := l.CheckRole(t.Context()); err != errMoved {
		t.Errorf("during the load: got %v, want %v", err, errMoved)
	}
	l.Serve()
	if err := l.CheckRole(t.Context()); err != errMoved {
		t.Errorf("after the load: got %v, want %v", err, errMoved)
	}
}

func TestAppendIsRefusedAfterTheTerm(t *testing.T) {
	s := openFiles(t)
	r := beginTerm(t, s)
	r.log.Close(errMoved)
	if err := r.set("late", "1"); err != errMoved || r.log.Runs() {
		t.Errorf("got %v, want %v", err, errMoved)
	}
	if got := beginTerm(t, s).values; len(got) > 0 {
		t.Errorf("the next term has %v", got)
	}
}
