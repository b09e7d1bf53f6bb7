package txnstate

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/removal"
	"github.com/trunkline-mq/trunkline/server/internal/txn"
)

// The methods of this file return ErrRebuilding or a zero value while there is no state.

// Failure returns why the last attempt to rebuild the state has failed, or nil.
func (t *Tracker) Failure() error { return t.state.Failure() }

// Commit notes a high watermark of the replica. It returns the stable offset, and the offsets that readers leave out.
func (t *Tracker) Commit(highWatermark record.Offset) (stable record.Offset, hidden *removal.Feed, err error) {
	err = t.inspect(func(s *state) {
		stable = s.stable(highWatermark)
		if s.revealed != t.revealed && highWatermark >= t.revealed.To {
			s.revealed = t.revealed
			s.replaceHidden(s.revealed, s.Aborted)
		}
		hidden = s.hidden
	})
	return stable, hidden, err
}

// Hide adds the offsets of batches that the cleaner has dropped, as a rebuild would. Otherwise the hidden offsets would
// grow with each marker. It also takes the hidden offsets of records in the bucket.
func (t *Tracker) Hide(dropped Ranges) {
	_ = t.inspect(func(s *state) {
		s.hidden.Add(dropped, nil)
		s.hidden.LimitRecent(RecentRanges)
	})
}

// Reveal names local offsets that readers get from the bucket, which may have the records of empty batches. Each state
// drops the hidden offsets there before Commit returns them. Aborted records stay hidden, because a later leader may read
// them from the disk. Reveal reports whether the range has changed.
func (t *Tracker) Reveal(r removal.Range) (isNew bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	isNew = r != t.revealed
	t.revealed = r
	return isNew
}

// ReplaceHidden sets the hidden offsets among evicted records. It has no effect if some of them are deleted.
func (t *Tracker) ReplaceHidden(evicted removal.Range, hidden Ranges) {
	_ = t.inspect(func(s *state) {
		if evicted.From >= s.Deleted {
			s.replaceHidden(evicted, hidden)
		}
	})
}

// IsCurrent reports whether a result of Commit belongs to the present state.
func (t *Tracker) IsCurrent(hidden *removal.Feed) (is bool) {
	_ = t.inspect(func(s *state) { is = s.hidden == hidden })
	return is
}

// Open returns the open transactions, oldest first.
func (t *Tracker) Open() (all []Open) {
	_ = t.inspect(func(s *state) {
		now := time.Now()
		for _, one := range s.Open {
			if one.Since.After(now) { // a checkpoint has the time of a wrong clock
				one.Since = now
			}
			all = append(all, one.Open)
		}
	})
	slices.SortFunc(all, func(a, b Open) int { return cmp.Compare(a.First, b.First) })
	return all
}

// Decided returns the start of the oldest transaction without a marker, or else the end of the log. It also returns the
// aborted records between an offset and that one.
func (t *Tracker) Decided(from record.Offset) (end record.Offset, aborted Ranges, err error) {
	err = t.inspect(func(s *state) {
		end = s.firstOpen()
		aborted = slices.Clone(s.Aborted.Overlapping(removal.Range{From: from, To: end}))
	})
	return end, aborted, err
}

// Undecided returns the records below end that belong to transactions without a marker. It also reports whether
// other records may be among or after them.
func (t *Tracker) Undecided(end record.Offset) (records Ranges, isInterleaved bool, err error) {
	err = t.inspect(func(s *state) {
		for _, one := range s.Open {
			records = records.Insert(one.Ranges)
		}
		records = records.Without(Ranges{{From: end, To: math.MaxInt64}})
		first := s.firstOpen()
		isInterleaved = first < end && s.hidden.Live(first, end) != records.Count()
	})
	return records, isInterleaved, err
}

// Settled returns the hidden offsets if each transaction in the log has a committed marker, and otherwise nil.
func (t *Tracker) Settled() (hidden *removal.Set) {
	_ = t.inspect(func(s *state) {
		if len(s.Open)+len(s.Pending) == 0 {
			hidden = &s.hidden.Set
		}
	})
	return hidden
}

// OpenOf returns the open transaction of a producer.
func (t *Tracker) OpenOf(producerID int64) (open Open, ok bool) {
	_ = t.inspect(func(s *state) {
		if one := s.Open[producerID]; one != nil {
			open, ok = one.Open, true
		}
	})
	return open, ok
}

// Inherited returns the lowest possible serial of a producer's open transaction, if the log alone describes it. Otherwise
// it returns 0.
func (t *Tracker) Inherited(p txn.Producer) (lowest txn.Serial, err error) {
	err = t.inspect(func(s *state) {
		if one := s.Open[p.ID]; one != nil && one.Producer == p && one.serial == 0 {
			lowest = one.After + 1
		}
	})
	return lowest, err
}

// EndedSerial returns the serial of a producer's last marker.
func (t *Tracker) EndedSerial(producerID int64) (serial txn.Serial) {
	_ = t.inspect(func(s *state) { serial = s.Ended[producerID].Serial })
	return serial
}

// AbortedIn returns the aborted transactions that overlap [from, end), in the order of their markers.
func (t *Tracker) AbortedIn(from, end record.Offset) (all []Aborted, err error) {
	err = t.inspect(func(s *state) { all = s.abortedIn(from, end) })
	return all, err
}

// Aborts describes the aborted transactions in a part of a log.
type Aborts struct {
	Transactions []Aborted
	Records      Ranges // it may have later ones too, like Unmarked
	Unmarked     Ranges // the records whose marker is lost
}

// Aborts describes the records in [from, end).
func (t *Tracker) Aborts(from, end record.Offset) (a Aborts, err error) {
	err = t.inspect(func(s *state) {
		a = Aborts{s.abortedIn(from, end), slices.Clone(s.Aborted.EndingAfter(from)), slices.Clone(s.Unmarked.EndingAfter(from))}
	})
	return a, err
}

// Aborted returns a copy of the offsets of all aborted records.
func (t *Tracker) Aborted() (all Ranges, err error) {
	err = t.inspect(func(s *state) { all = slices.Clone(s.Aborted) })
	return all, err
}

// NextAborted returns the first range of aborted records that ends after an offset, or a range after all offsets.
func (t *Tracker) NextAborted(off record.Offset) (r removal.Range, err error) {
	err = t.inspect(func(s *state) { r = s.Aborted.Next(off) })
	return r, err
}

// NextUnmarked is NextAborted for the records whose marker is lost. Kafka's clients cannot filter those.
func (t *Tracker) NextUnmarked(off record.Offset) (r removal.Range, err error) {
	err = t.inspect(func(s *state) { r = s.Unmarked.Next(off) })
	return r, err
}
