package subjectindex

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// memoryLog is a log in memory that tests can truncate, trim and damage.
type memoryLog struct {
	commitlog.Log // methods that are not written here are not called

	mu      sync.Mutex
	batches []record.Batch
	start   record.Offset
	epoch   record.Epoch
	broken  map[record.Offset]bool // base offsets of damaged batches
	fault   error                  // of all reads
	down    error                  // state of the log
	asked   int                    // calls of Stats
}

func (l *memoryLog) End() record.Offset {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.batches) == 0 {
		return 0
	}
	return l.batches[len(l.batches)-1].NextOffset()
}

func (l *memoryLog) Durable() record.Offset { return l.End() }

func (l *memoryLog) Epoch() record.Epoch {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.epoch
}

func (l *memoryLog) Stats() logio.Stats {
	end := l.End()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.asked++
	return logio.Stats{LogStart: l.start, Confirmed: end, Down: l.down}
}

// statsCalls returns the number of calls of Stats so far.
func (l *memoryLog) statsCalls() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.asked
}

func (l *memoryLog) LogStart() record.Offset { return l.Stats().LogStart }

func (l *memoryLog) Append(_ context.Context, g logio.WriteGroup) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	for rest := slices.Clone(g.Bytes); len(rest) > 0; {
		b := record.Batch(rest)
		l.batches = append(l.batches, b[:b.Size()])
		rest = rest[b.Size():]
	}
	return nil
}

// truncate removes all records from the batch that contains off on, as a crash may do.
func (l *memoryLog) truncate(off record.Offset) {
	l.mu.Lock()
	defer l.mu.Unlock()
	i := slices.IndexFunc(l.batches, func(b record.Batch) bool { return b.NextOffset() > off })
	l.batches = l.batches[:i]
	l.epoch++
	if i == 0 {
		l.start = 0
	} else {
		l.start = min(l.start, l.batches[i-1].NextOffset())
	}
}

func (l *memoryLog) trim(start record.Offset) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.start = start
}

// damage makes the batch that contains off unreadable.
func (l *memoryLog) damage(off record.Offset) {
	l.mu.Lock()
	defer l.mu.Unlock()
	i := slices.IndexFunc(l.batches, func(b record.Batch) bool { return b.NextOffset() > off })
	l.broken = map[record.Offset]bool{l.batches[i].BaseOffset(): true}
}

func (l *memoryLog) repair() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.broken = nil
}

// fail sets the error of all reads.
func (l *memoryLog) fail(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.fault = err
}

// close brings the log into the state after its topic was deleted.
func (l *memoryLog) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.down = logio.ErrClosed
}

func (l *memoryLog) Reader(_ context.Context, from record.Offset) (commitlog.Reader, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if from < l.start {
		return nil, storage.ErrOffsetOutOfRange
	}
	if l.fault != nil {
		return nil, l.fault
	}
	return &memoryReader{log: l, next: from}, nil
}

type memoryReader struct {
	log  *memoryLog
	next record.Offset
}

func (r *memoryReader) Next(_ context.Context, end record.Offset) (record.Batch, error) {
	r.log.mu.Lock()
	defer r.log.mu.Unlock()
	i, _ := slices.BinarySearchFunc(r.log.batches, r.next, func(b record.Batch, off record.Offset) int { return int(b.NextOffset() - off - 1) })
	switch {
	case r.next >= end || i == len(r.log.batches):
		return nil, logio.ErrEnd
	case r.log.broken[r.log.batches[i].BaseOffset()]:
		return nil, &logio.CorruptError{Offset: max(r.next, r.log.batches[i].BaseOffset()), Err: errors.New("broken")}
	}
	r.next = r.log.batches[i].NextOffset()
	return r.log.batches[i], nil
}

func (r *memoryReader) Skip(context.Context) record.Offset {
	r.log.mu.Lock()
	defer r.log.mu.Unlock()
	i := slices.IndexFunc(r.log.batches, func(b record.Batch) bool { return b.NextOffset() > r.next })
	r.next = r.log.batches[i].NextOffset()
	return r.next
}

func (r *memoryReader) Offset() record.Offset { return r.next }

func (r *memoryReader) Idle() {}

var quiet = slog.New(slog.NewTextHandler(io.Discard, nil))

// openPartition returns a running partition of l.
func openPartition(t testing.TB, l commitlog.Log) *commitlog.Partition {
	t.Helper()
	p := commitlog.Open(storage.Partition{Topic: "sensors", TopicID: "one"}, l, commitlog.Options{
		PublishTimeout: time.Minute, Set: commitlog.Settings{MessageBytes: 1 << 20, RecordsSubjects: true}, Logger: quiet,
	})
	t.Cleanup(func() { p.Close(errcode.New(errcode.ShuttingDown, "", "")) })
	return p
}

type outcomes chan commitlog.Outcome

func (o outcomes) Resolved(r commitlog.Outcome) { o <- r }

// publish writes one record for each subject. An empty subject stands for a record without the header.
func publish(t testing.TB, p *commitlog.Partition, subjects ...string) {
	t.Helper()
	done := make(outcomes, len(subjects))
	for _, subject := range subjects {
		r := record.Record{Value: []byte("v")}
		if subject != "" {
			r.Headers = []record.Header{{Key: []byte("Other"), Value: []byte("x")}, {Key: []byte("Nats-Subject"), Value: []byte(subject)}}
		}
		if err := p.Publish(nil, &r, done); err != nil {
			t.Fatal(err)
		}
	}
	for range subjects {
		if o := <-done; o.Err != nil {
			t.Fatal(o.Err)
		}
	}
}
