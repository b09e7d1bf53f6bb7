// Package groupreader reads the records that a consumer group delivers, and counts those that follow.
package groupreader

import (
	"context"
	"errors"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/deadletter"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
	"github.com/trunkline-mq/trunkline/server/internal/log/removal"
	"github.com/trunkline-mq/trunkline/server/internal/log/subjectindex"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
)

// Reader reads the records of one partition. One goroutine uses it. The zero value is ready.
type Reader struct {
	Cursor  cursor.Cursor
	Record  record.Record // the record that was read last; valid until the next read
	Offset  record.Offset
	Loaded  bool // Record was not sent yet
	Allowed bool // the group has allowed to deliver it
	// HasWaited is set if no member has taken Record, so that Pending may be outdated.
	HasWaited bool

	Filter   string               // of the cursor
	Selected *subjectindex.Reader // finds the records that the filter selects; nil: all are selected
	Pending  int64                // later records in the partition
	counted  counted

	// After a read from stalledAt that must wait for the bucket, Cursor has passed only records that are not delivered.
	isStalled bool
	stalledAt record.Offset
}

// counted is what Pending was last counted from.
type counted struct {
	removed   *removal.Set
	version   uint64
	from, end record.Offset
	records   int64
}

// Release frees the buffers, and forgets the record.
func (s *Reader) Release() {
	if s.Cursor.Partition() != nil {
		s.Cursor.Release()
	}
	*s = Reader{}
}

// IsTrimmed reports whether the reader reads log, and its next record is below the start.
func (s *Reader) IsTrimmed(log *commitlog.Partition) bool {
	if log == nil || s.Cursor.Partition() != log {
		return false
	}
	next := s.Cursor.Offset()
	if s.Loaded {
		next = s.Offset
	}
	return next < log.Log().LogStart()
}

// Read reads the record at an offset or, from the log's new records, the next one that the filter selects.
func (s *Reader) Read(ctx context.Context, log *commitlog.Partition, at record.Offset, f Filter) error {
	continues := s.Cursor.Offset() == at || s.isStalled && s.stalledAt == at
	if s.Cursor.Partition() != log || !continues || s.Filter != f.Text {
		selected := s.Selected // a new one would search all subjects for its wildcards again
		if s.Cursor.Partition() != log || s.Filter != f.Text || at < s.Cursor.Offset() {
			selected = nil
		}
		s.Release()
		s.Cursor = cursor.New(log, at)
		s.Cursor.Meter()
		s.Filter = f.Text
		if f.Text != "" {
			if selected == nil {
				selected = f.Reader(log, at)
			}
			s.Selected = selected
			s.Cursor.Select(s.Selected)
		}
	}
	s.Allowed = false
	end := log.ReadBound()
	var err error
	s.Offset, s.Loaded, err = s.Cursor.Record(ctx, end, &s.Record)
	s.isStalled = errors.Is(err, tier.ErrPending)
	s.stalledAt = at
	if !s.Loaded {
		return err
	}
	return s.Count(ctx, log)
}

// Count sets Pending for the record that is loaded.
func (s *Reader) Count(ctx context.Context, log *commitlog.Partition) (err error) {
	if s.Selected == nil {
		s.count(log, log.ReadBound())
		return nil
	}
	s.Pending, err = CountSelected(ctx, log, s.Selected, s.Offset+1)
	return err
}

// ReadBuffered reads like Read if no filter applies and the record is in memory. Otherwise it returns false.
func (s *Reader) ReadBuffered(log *commitlog.Partition, at record.Offset, f Filter) bool {
	if f.Text != "" || s.Filter != "" || s.Cursor.Partition() != log || s.Cursor.Offset() != at {
		return false
	}
	end := log.ReadBound()
	off, ok := s.Cursor.Buffered(end, &s.Record)
	if ok {
		s.Offset = off
		s.Loaded = true
		s.isStalled = false
		s.Allowed = false
		s.count(log, end)
	}
	return ok
}

// count sets Pending without a filter. While nothing is removed, it only counts the difference to the last call.
func (s *Reader) count(log *commitlog.Partition, end record.Offset) {
	removed := log.Removed()
	from := s.Offset + 1
	last := s.counted
	version := removed.Version()
	if last.removed == removed && last.version == version && last.from <= from && from <= last.end && last.end <= end {
		s.Pending = last.records + removed.Live(last.end, end) - removed.Live(last.from, from)
	} else {
		s.Pending = removed.Live(from, end)
	}
	s.counted = counted{removed, version, from, end, s.Pending}
	if s.Pending <= 0 {
		s.Pending = Pending(log, from)
	}
}

// ReadCopy reads the record at an offset from its dead letter. Without an error, Loaded is false if that was deleted.
// The error may be deadletter.ErrReplaced.
func (s *Reader) ReadCopy(ctx context.Context, b *broker.Broker, groupName string, at record.Offset, c *group.Copy) error {
	s.Loaded = false
	log, err := deadletter.Open(ctx, b, *c)
	if log == nil {
		return err
	}
	err = s.Read(ctx, log, c.Offset, Filter{})
	s.Loaded = s.Loaded && s.Offset == c.Offset
	s.Offset = at
	if !s.Loaded {
		return err
	}
	mismatch := deadletter.CheckCopy(b, groupName, *c, &s.Record)
	s.Loaded = mismatch == nil
	if errors.Is(mismatch, deadletter.ErrReplaced) {
		return mismatch
	}
	if s.Loaded {
		deadletter.Strip(&s.Record)
	}
	return err
}
