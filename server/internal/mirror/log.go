package mirror

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/admin/restorelog"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/record/codec"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
)

const (
	// tailPause is the time after which the end of an idle copy is read again, in case the server has reported no loss.
	tailPause = time.Minute
	// A partition that cannot be opened delays the other partitions for at most this share of the time.
	retryShare = 4
)

// CopiedLog is one partition of a copy. Only one goroutine at a time uses it.
type CopiedLog struct {
	Topic *Topic
	ID    partition.ID

	End        record.Offset // end of the copy; valid once located is set
	located    time.Time     // when the server last returned the end
	ownStart   record.Offset // the start of the copy at that time
	isTailDue  bool          // the start may have moved since
	hasShrunk  bool          // the end has moved back, so the next check replaces this value
	Trimmed    record.Offset // the copy has no records below it
	IsVerified bool          // the source continues the copy in the leader epoch
	epoch      int32
	Err        error // the last failure, until the log makes progress or is complete
	retryAt    time.Time

	isBlocked  bool // by an open transaction
	Tombstones Tombstones

	// Only the source uses these fields. They last as long as the copy.
	pace         pace
	emptyFetches int // in a row, below the stable offset
	keys         keySample
	Released     record.Offset // see SourceTopic.HoldsStart
}

// Source returns the source's log, as the present check has found it.
func (l *CopiedLog) Source() *SourceLog { return &l.Topic.Source.Logs[l.ID] }

// Place identifies the log in a request to the server.
func (l *CopiedLog) Place() backup.Place {
	return backup.Place{Topic: l.Topic.Local.Name, TopicID: l.Topic.Local.ID, Partition: l.ID}
}

// Position returns the next offset to read from the source.
func (l *CopiedLog) Position() record.Offset { return max(l.End, l.Source().Start) }

// start returns the offset up to which the copy is trimmed.
func (l *CopiedLog) start() record.Offset {
	if l.Source().HasLostStart && l.End > 0 {
		return min(l.Source().Start, l.Trimmed)
	}
	if l.Topic.Source.HoldsStart && l.End > 0 {
		return min(l.Source().Start, l.Released)
	}
	return l.Source().Start
}

// Fail excludes the log until the next check has opened it again. It does nothing for nil.
func (l *CopiedLog) Fail(err error) {
	if err != nil {
		l.Err = err
		l.IsVerified = false
	}
}

// ErrDiverged returns the StopError for a log that its source does not continue.
func (l *CopiedLog) ErrDiverged(format string, args ...any) error {
	return ErrStopped("partition %d has diverged: %s", l.ID, fmt.Sprintf(format, args...))
}

// open finds the end of the copy, and compares the copy with the source after any failure or change of leader.
func (l *CopiedLog) open(ctx context.Context, from Source) {
	begin := time.Now()
	if _, isStopped := errors.AsType[StopError](l.Err); isStopped || begin.Before(l.retryAt) {
		return
	}
	found := l.Source()
	if found.Err != nil {
		l.Fail(found.Err)
		if l.located.IsZero() { // the report shows the copy's end, also while the source is offline
			_, err := l.readTail(ctx)
			l.Fail(err)
		}
		return
	}
	if found.Epoch != l.epoch || found.End < l.End {
		l.IsVerified = false
	}
	if !l.IsVerified || l.isTailDue || begin.Sub(l.located) > tailPause {
		if err := l.locate(ctx, from); err != nil {
			l.Fail(err)
			l.retryAt = time.Now().Add(min(retryShare*time.Since(begin), tailPause))
			return
		}
	}
	if l.End == found.End {
		l.Err = nil
	}
	l.Tombstones.advance(l.End, found, l.Topic.Checked)
}

func (l *CopiedLog) readTail(ctx context.Context) (tail mirroring.Tail, _ error) {
	if err := l.Topic.Target.Step(ctx, mirroring.StepTail, l.Place(), &tail); err != nil {
		return tail, err
	}
	if tail.End < l.End {
		l.hasShrunk = true
		l.Tombstones.rewind(time.UnixMilli(tail.Time))
	}
	l.End = tail.End
	l.ownStart = tail.Start
	l.isTailDue = false
	l.located = time.Now()
	return tail, nil
}

func (l *CopiedLog) locate(ctx context.Context, from Source) error {
	tail, err := l.readTail(ctx)
	if err != nil {
		return err
	}
	if !l.IsVerified && l.End > 0 {
		if err := from.Verify(ctx, l, tail); err != nil {
			return err
		}
	}
	l.IsVerified = true
	l.epoch = l.Source().Epoch
	return nil
}

// followStart deletes the records below the start of the source's log. The gap before a log with records is filled
// together with its first batch, which may begin below the start.
func (l *CopiedLog) followStart(ctx context.Context) error {
	found := l.Source()
	if found.Start == found.End && l.End < found.End {
		return l.Topic.Target.Write(ctx, l, func(w *restorelog.Writer) error { return w.Fill(ctx, found.End) })
	}
	start := min(l.start(), l.End)
	if start <= l.Trimmed {
		return nil
	}
	err := l.Topic.Target.Step(ctx, mirroring.StepRemove, mirroring.Removal{Place: l.Place(), Start: start}, nil)
	if err == nil {
		l.Trimmed = start
	}
	return err
}

// SumAt returns mirroring.Sum of the record at an offset, if the batch has it.
func SumAt(b record.Batch, at record.Offset) (sum uint32, found bool, _ error) {
	if err := b.Check(); err != nil {
		return 0, false, err
	}
	var reader codec.Reader
	reader.Reset(b, record.BatchBytesMax)
	defer reader.Close()
	var r record.Record
	for off, ok := reader.Next(&r); ok; off, ok = reader.Next(&r) {
		if off == at {
			return mirroring.Sum(&r), true, nil
		}
	}
	return 0, false, reader.Err()
}
