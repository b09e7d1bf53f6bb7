package manifest

import (
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Segment describes a local segment with the offsets [Base, Next).
type Segment struct {
	Base, Next record.Offset
	Bytes      int64
	Written    int64 // as in Object
}

// BytesFrom estimates the size of the records from an offset on.
func (s Segment) BytesFrom(off record.Offset) int64 {
	switch {
	case off <= s.Base:
		return s.Bytes
	case off >= s.Next:
		return 0
	}
	return int64(float64(s.Bytes) * float64(s.Next-off) / float64(s.Next-s.Base))
}

// Limit is a rule of retention, as logdir.Retention describes it.
type Limit interface {
	Expired(total, size int64, age time.Duration) bool
	Keeps(left int64) bool
}

// Local describes the local log at one moment.
type Local struct {
	Closed  []Segment // those that have only committed and decided records
	Pending []Segment // the later ones
}

// Backlog returns the closed segments with records from an offset on.
func (l *Local) Backlog(from record.Offset) []Segment {
	rest := l.Closed
	for len(rest) > 0 && rest[0].Next <= from {
		rest = rest[1:]
	}
	return rest
}

// BytesFrom estimates the size of the records from an offset on.
func (l *Local) BytesFrom(off record.Offset) (sum int64) {
	for _, s := range l.Closed {
		sum += s.BytesFrom(off)
	}
	for _, s := range l.Pending {
		sum += s.BytesFrom(off)
	}
	return sum
}

// trimmer applies a limit to the parts of a log, oldest first.
type trimmer struct {
	limit Limit
	now   int64
	total int64 // bytes from start on
	start record.Offset
}

// exceeds reports whether the next part is beyond the limit.
func (t *trimmer) exceeds(s Segment) bool {
	isOld := t.limit.Expired(0, 0, time.Duration(t.now-s.Written)*time.Millisecond)
	isSurplus := t.limit.Expired(t.total, s.Bytes, 0) && !t.limit.Keeps(t.total-s.Bytes)
	return isOld || isSurplus
}

// drop moves the start past the next part.
func (t *trimmer) drop(s Segment) {
	t.total -= s.Bytes
	t.start = s.Next
}

// RetainedFrom returns the start that retention gives the whole log.
func (m *Manifest) RetainedFrom(l *Local, limit Limit, now int64) record.Offset {
	t := trimmer{limit: limit, now: now, total: m.Bytes() + l.BytesFrom(m.End), start: m.Start}
	for i, o := range m.Objects {
		s := Segment{o.Base, o.Next, o.Bytes, o.Written}
		if !t.exceeds(s) {
			s.Written = writtenBy(m.Objects[i:], now)
		}
		if !t.exceeds(s) {
			return t.start
		}
		t.drop(s)
	}
	for _, s := range l.Backlog(m.End) {
		s.Bytes = s.BytesFrom(m.End)
		if !t.exceeds(s) {
			break
		}
		t.drop(s)
	}
	return t.start
}

// writtenBy returns the first time of some objects that is not in the future, or now. So an object that a wrong clock
// has dated expires with its successor.
func writtenBy(objects []Object, now int64) int64 {
	for i := range objects {
		if objects[i].Written <= now {
			return objects[i].Written
		}
	}
	return now
}

// LocalFrom returns the offset below which the local limit evicts records. It is never after End.
func (m *Manifest) LocalFrom(l *Local, limit Limit, now int64) record.Offset {
	t := trimmer{limit: limit, now: now, total: l.BytesFrom(0)}
	for _, s := range l.Closed {
		isTooLarge := limit.Expired(s.Bytes, s.Bytes, 0) // the segment alone exceeds the limit
		if s.Next > m.End || !t.exceeds(s) && !isTooLarge {
			break
		}
		t.drop(s)
	}
	return t.start
}
