package mirror

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/internal/request/backup"
	"github.com/trunkline-mq/trunkline/internal/restorelog"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
)

const (
	// tailPause is the time after which the end of an idle copy is read again, because an unclean election can shorten it.
	tailPause = time.Minute
	// A partition that cannot be opened delays the other partitions for at most this share of the time.
	retryShare = 4
)

// copiedLog is one partition of a copy. Only one goroutine at a time uses it.
type copiedLog struct {
	topic *topic
	id    partition.ID

	end        record.Offset // of the copy; valid once located is set
	located    time.Time     // when the server last returned the end
	ownStart   record.Offset // the start of the copy at that time
	isTailDue  bool          // the start may have moved since
	trimmed    record.Offset // the copy has no records below it
	isVerified bool          // the source continues the copy in the leader epoch
	epoch      int32
	err        error // the last failure, until the log makes progress or is complete
	retryAt    time.Time

	isBlocked  bool // by an open transaction
	tombstones tombstones

	// Only the source uses these fields. They last as long as the copy.
	pace         pace
	emptyFetches int // in a row, below the stable offset
	keys         keySample
	released     record.Offset // see sourceTopic.holdsStart
	progress     logProgress
}

func (l *copiedLog) source() *sourceLog { return &l.topic.source.logs[l.id] }

func (l *copiedLog) place() backup.Place {
	return backup.Place{Topic: l.topic.local.Name, TopicID: l.topic.local.ID, Partition: l.id}
}

// position returns the next offset to read from the source.
func (l *copiedLog) position() record.Offset { return max(l.end, l.source().start) }

// start returns the offset up to which the copy is trimmed.
func (l *copiedLog) start() record.Offset {
	if l.source().hasLostStart && l.end > 0 {
		return min(l.source().start, l.trimmed)
	}
	if l.topic.source.holdsStart && l.end > 0 {
		return min(l.source().start, l.released)
	}
	return l.source().start
}

// fail excludes the log until the next check has opened it again. It does nothing for nil.
func (l *copiedLog) fail(err error) {
	if err != nil {
		l.err = err
		l.isVerified = false
	}
}

func (l *copiedLog) errDiverged(format string, args ...any) error {
	return errStopped("partition %d has diverged: %s", l.id, fmt.Sprintf(format, args...))
}

// open finds the end of the copy, and compares the copy with the source after any failure or change of leader.
func (l *copiedLog) open(ctx context.Context, from source) {
	begin := time.Now()
	if _, isStopped := errors.AsType[stopError](l.err); isStopped || begin.Before(l.retryAt) {
		return
	}
	found := l.source()
	if found.err != nil {
		l.fail(found.err)
		if l.located.IsZero() { // the report shows the copy's end, also while the source is offline
			_, err := l.readTail(ctx)
			l.fail(err)
		}
		return
	}
	if found.epoch != l.epoch || found.end < l.end {
		l.isVerified = false
	}
	if !l.isVerified || l.isTailDue || begin.Sub(l.located) > tailPause {
		if err := l.locate(ctx, from); err != nil {
			l.fail(err)
			l.retryAt = time.Now().Add(min(retryShare*time.Since(begin), tailPause))
			return
		}
	}
	if l.end == found.end {
		l.err = nil
	}
	l.tombstones.advance(l.end, found, l.topic.checked)
}

func (l *copiedLog) readTail(ctx context.Context) (tail mirroring.Tail, _ error) {
	if err := l.topic.target.step(ctx, mirroring.StepTail, l.place(), &tail); err != nil {
		return tail, err
	}
	l.end = tail.End
	l.ownStart = tail.Start
	l.isTailDue = false
	l.located = time.Now()
	return tail, nil
}

func (l *copiedLog) locate(ctx context.Context, from source) error {
	tail, err := l.readTail(ctx)
	if err != nil {
		return err
	}
	if !l.isVerified && l.end > 0 {
		if err := from.verify(ctx, l, tail); err != nil {
			return err
		}
	}
	l.isVerified = true
	l.epoch = l.source().epoch
	return nil
}

// followStart deletes the records below the start of the source's log. The gap before a log with records is filled
// together with its first batch, which may begin below the start.
func (l *copiedLog) followStart(ctx context.Context) error {
	found := l.source()
	if found.start == found.end && l.end < found.end {
		return l.topic.target.write(ctx, l, func(w *restorelog.Writer) error { return w.Fill(ctx, found.end) })
	}
	start := min(l.start(), l.end)
	if start <= l.trimmed {
		return nil
	}
	err := l.topic.target.step(ctx, mirroring.StepRemove, mirroring.Removal{Place: l.place(), Start: start}, nil)
	if err == nil {
		l.trimmed = start
	}
	return err
}
