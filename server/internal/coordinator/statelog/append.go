package statelog

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// queued is an entry on its way to the log.
type queued struct {
	log      *Log
	record   record.Record
	done     func(*errcode.Error)
	isUrgent bool
}

// Resolved implements commitlog.Completion.
func (q *queued) Resolved(o commitlog.Outcome) { q.log.finish(q, o.Err) }

// fenced is an entry that is written only within one leadership of this broker.
type fenced struct {
	*queued
	since record.Epoch
}

var _ commitlog.Fenced = fenced{}

// LeaderEpoch implements commitlog.Fenced.
func (f fenced) LeaderEpoch() record.Epoch { return f.since }

// Append stores an entry after the earlier ones, and does not block. done is called once, possibly before Append
// returns. It must not block, so it must not take a lock of the machine.
func (l *Log) Append(key string, value []byte, done func(*errcode.Error)) {
	l.enqueue(key, value, false, done)
}

// AppendUrgent is Append for an entry that may use the reserve of a full disk. It does not share its write with others.
func (l *Log) AppendUrgent(key string, value []byte, done func(*errcode.Error)) {
	l.enqueue(key, value, true, done)
}

func (l *Log) enqueue(key string, value []byte, isUrgent bool, done func(*errcode.Error)) {
	l.queueMu.Lock()
	if l.ended {
		l.queueMu.Unlock()
		done(l.Ended())
		return
	}
	now := time.Now()
	q := &queued{l, record.Record{Key: []byte(key), Value: value, Timestamp: now.UnixMilli()}, done, isUrgent}
	l.queue = append(l.queue, q)
	l.pending[q] = now
	l.queueMu.Unlock()
	select {
	case l.wake <- struct{}{}:
	default: // one is enough
	}
}

// run passes queued entries on to the partition until the term ends. The partition may block, and Append must not.
// The queue needs no limit: a connection may have a limited number of requests without an answer.
func (l *Log) run() {
	defer close(l.stopped)
	for {
		select {
		case <-l.wake:
		case <-l.ctx.Done():
		}
		l.queueMu.Lock()
		all := l.queue
		l.queue = nil
		l.ended = l.ctx.Err() != nil
		ended := l.ended
		l.queueMu.Unlock()
		for _, q := range all {
			if err := l.write(q); err != nil {
				l.finish(q, err)
			}
		}
		if ended {
			l.abandon()
			return
		}
	}
}

func (l *Log) write(q *queued) *errcode.Error {
	if l.Ended() == l.opt.ErrMoved {
		return l.opt.ErrMoved
	}
	p, err := l.partition(l.ctx)
	if err != nil {
		return errcode.From(err, errcode.StorageUnavailable)
	}
	var outcome commitlog.Completion = q
	if t := l.term.Load(); t != nil {
		outcome = fenced{q, t.since}
	}
	if q.isUrgent {
		var batch record.Builder
		batch.Reset(nil)
		batch.Append(&q.record)
		return p.Produce(l.ctx.Done(), commitlog.Batches{Bytes: batch.Finish(0, -1), Records: 1, Urgent: true}, outcome)
	}
	if fault := p.Publish(l.ctx.Done(), &q.record, outcome); fault != nil {
		return fault
	}
	l.written.Add(int64(len(q.record.Value)))
	l.compactIfDue()
	return nil
}

// finish reports the outcome of an entry, unless abandon has done that.
func (l *Log) finish(q *queued, err *errcode.Error) {
	l.queueMu.Lock()
	_, open := l.pending[q]
	delete(l.pending, q)
	l.queueMu.Unlock()
	switch {
	case !open:
		return
	case err != nil && err.Code == errcode.StorageFull: // the log's advice is to trim its own topic
		err = errcode.Wrap(err.Code, err, err.What, "add space, or trim a topic on that disk; trunkline doctor names the largest")
	case err != nil:
		l.noteFailure(err)
	case l.Ended() == l.opt.ErrMoved: // the entry may depend on an earlier one that has failed
		err = l.opt.ErrUnconfirmed
	}
	q.done(err)
}

// abandon ends the wait for replicas, which may never answer.
func (l *Log) abandon() {
	if !l.IsReplicated() {
		return
	}
	l.queueMu.Lock()
	all := slices.Collect(maps.Keys(l.pending))
	l.queueMu.Unlock()
	for _, q := range all {
		l.finish(q, l.opt.ErrUnconfirmed)
	}
}

// Flush writes an empty entry and returns its outcome. All earlier entries have theirs by then.
func (l *Log) Flush(ctx context.Context) *errcode.Error {
	ctx, cancel := context.WithTimeout(ctx, l.opt.Timeout)
	defer cancel()
	stored := make(chan *errcode.Error, 1)
	l.Append("", l.opt.EmptyEntry, func(err *errcode.Error) { stored <- err })
	select {
	case err := <-stored:
		return err
	case <-ctx.Done():
		return l.opt.ErrUnconfirmed
	}
}

// IsIdle reports whether all entries have an outcome.
func (l *Log) IsIdle() bool {
	l.queueMu.Lock()
	defer l.queueMu.Unlock()
	return len(l.pending) == 0
}

// isOverdue reports whether an entry has had no outcome within the timeout.
func (l *Log) isOverdue() bool {
	l.queueMu.Lock()
	defer l.queueMu.Unlock()
	for _, since := range l.pending {
		if time.Since(since) > l.opt.Timeout {
			return true
		}
	}
	return false
}
