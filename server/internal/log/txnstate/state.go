// Package txnstate keeps what one replica's log says about transactions: which are open, which were aborted, and each
// producer's last marker.
//
// The log is the only authority. A checkpoint saves reading all of it, and is used only if it matches the log. Unlike
// package dedup, this one never skips a part of the log, because that could show aborted records. Package derived
// has the life cycle of the state.
//
// # Lost markers
//
// Without its marker, a transaction would get the outcome of its producer's next one. So damage stops a rebuild until
// the log is mended. If a repair has given up batches while a transaction was open, and the next marker may be that of
// a later one, the records before the loss count as aborted.
package txnstate

import (
	"maps"
	"slices"
	"sort"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/offsetrange"
	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/derived"
	"github.com/trunkline-mq/trunkline/server/internal/log/removal"
	"github.com/trunkline-mq/trunkline/server/internal/txn"
)

// Ranges are the offsets of whole batches.
type Ranges = offsetrange.List

// Open is a transaction without a marker in the log.
type Open struct {
	Producer txn.Producer
	First    record.Offset
	After    txn.Serial // of the producer's last marker before it; 0: none is known
	Since    time.Time  // when this replica first saw it
}

type transaction struct {
	Open
	Ranges Ranges
	// Doubtful counts the first Ranges that precede lost batches, among which their marker may have been.
	Doubtful int
	serial   txn.Serial // only the leader that has written the first batch has it; otherwise 0
}

// ending is the last marker of a producer.
type ending struct {
	Serial txn.Serial
	Epoch  int16
	Offset record.Offset
	Milli  int64 // when this replica saw it
	// Prior is the marker before it, which a truncation can make the last one again.
	Prior priorEnding `json:",omitzero"`
}

type priorEnding struct {
	Serial txn.Serial
	Epoch  int16
	Offset record.Offset
}

// Aborted is an aborted transaction, as Kafka's clients need it.
type Aborted struct {
	ProducerID    int64
	First, Marker record.Offset
}

type abortedEntry struct {
	Aborted
	Floor record.Offset // neither this entry nor a later one begins below it
}

// change takes effect for readers when the log is committed up to End. Until then they stop at First.
type change struct {
	First, End record.Offset
	Hide       Ranges
}

// state describes a log up to End. It has no clock and does no I/O. A checkpoint has its exported fields.
type state struct {
	Start, End record.Offset
	Deleted    record.Offset // the start of the whole log; below Start only in a tiered one
	Forgotten  record.Offset // the hidden offsets between Deleted and this one are unknown
	Last       derived.BatchID
	Open       map[int64]*transaction // by producer id
	Ended      map[int64]ending
	Pending    []change       // ascending by End
	Entries    []abortedEntry // ascending by Marker
	Aborted    Ranges         // the records of aborted transactions
	Unmarked   Ranges         // the part of Aborted whose markers are lost

	hidden *removal.Feed      // markers, aborted records, empty batches, and all offsets below Deleted
	trial  map[int64]producer // the producers of the current write group, as they will be after its write

	revealed removal.Range // the last range of Tracker.Reveal that was applied
}

func newState(from record.Offset) *state {
	return &state{
		End: from, Open: make(map[int64]*transaction), Ended: make(map[int64]ending),
		hidden: new(removal.Feed).Fork(0), trial: make(map[int64]producer),
	}
}

// apply adds the next batch of the log.
func (s *state) apply(b record.Batch, now time.Time) {
	offsets := removal.Range{From: b.BaseOffset(), To: b.NextOffset()}
	s.End = offsets.To
	s.Last = derived.BatchIDOf(b)
	switch {
	case b.Count() == 0: // it opens no transaction, because the cleaner may have purged the marker
		if b.IsEmptied() {
			s.noteLoss()
		}
		s.hide(offsets.From, Ranges{offsets})
	case b.Control():
		if m, err := b.Marker(); err == nil { // Kafka reserves other types for its own logs
			s.applyMarker(m, offsets.From, now)
		}
		s.hide(offsets.From, Ranges{offsets})
	case b.Transactional() && sequence.IsGranted(b.ProducerID()): // an adoption leaves only committed records of others
		s.applyRecords(txn.Producer{ID: b.ProducerID(), Epoch: b.ProducerEpoch()}, offsets, now)
	}
}

func (s *state) hide(first record.Offset, ranges Ranges) {
	s.Pending = append(s.Pending, change{First: first, End: s.End, Hide: ranges})
}

func (s *state) noteLoss() {
	for _, t := range s.Open {
		t.Doubtful = len(t.Ranges)
	}
}

func (s *state) applyRecords(p txn.Producer, offsets removal.Range, now time.Time) {
	t := s.Open[p.ID]
	if t != nil && t.Producer != p { // the writer has seen a marker in between
		s.abortUnmarked(t.Ranges)
		t = nil
	}
	if t == nil {
		t = &transaction{Open: Open{Producer: p, First: offsets.From, After: s.Ended[p.ID].Serial, Since: now}}
		if admitted := s.trial[p.ID]; admitted.isOpen && admitted.first == t.First {
			t.serial = admitted.serial
		}
		s.Open[p.ID] = t
	}
	t.Ranges = removal.Append(t.Ranges, offsets)
}

func (s *state) applyMarker(m record.Marker, at record.Offset, now time.Time) {
	if t := s.Open[m.ProducerID]; t != nil {
		s.decide(t, m, at)
		delete(s.Open, m.ProducerID)
	}
	if len(s.Ended) >= endedMax {
		s.evict()
	}
	last := s.Ended[m.ProducerID].after(m, at)
	last.Milli = now.UnixMilli()
	s.Ended[m.ProducerID] = last
}

func (e ending) after(m record.Marker, at record.Offset) ending {
	prior := priorEnding{e.Serial, e.Epoch, e.Offset}
	return ending{Serial: max(e.Serial, txn.Serial(m.CoordinatorEpoch)), Epoch: max(e.Epoch, m.ProducerEpoch), Offset: at, Prior: prior}
}

func (s *state) decide(t *transaction, m record.Marker, at record.Offset) {
	if t.Doubtful > 0 && !m.CertainlyEnds(t.Producer.Epoch, int32(t.After), t.Doubtful < len(t.Ranges)) {
		s.abortUnmarked(t.Ranges[:t.Doubtful])
		t.Ranges = t.Ranges[t.Doubtful:]
	}
	if m.Commit {
		s.hide(t.First, nil)
		return
	}
	s.Entries = append(s.Entries, abortedEntry{Aborted{m.ProducerID, t.First, at}, s.firstOpen()})
	s.Aborted = s.Aborted.Insert(t.Ranges)
	s.hide(t.First, t.Ranges)
}

func (s *state) abortUnmarked(ranges Ranges) {
	s.Aborted = s.Aborted.Insert(ranges)
	s.Unmarked = s.Unmarked.Insert(ranges)
	s.hide(ranges[0].From, ranges)
}

func (s *state) firstOpen() record.Offset {
	first := s.End
	for _, t := range s.Open {
		first = min(first, t.First)
	}
	return first
}

// RecentRanges is how many changes of the hidden offsets a Feed keeps for its copies.
const RecentRanges = 1 << 11

// commit hides the offsets that the log below a high watermark hides.
func (s *state) commit(highWatermark record.Offset) {
	for len(s.Pending) > 0 && s.Pending[0].End <= highWatermark {
		s.hidden.Add(s.Pending[0].Hide, nil)
		s.hidden.LimitRecent(RecentRanges)
		s.Pending[0] = change{}
		s.Pending = s.Pending[1:]
	}
}

// replaceHidden shows the offsets of a range, except for deleted ones and those in hidden.
func (s *state) replaceHidden(r removal.Range, hidden Ranges) {
	r.From = max(r.From, s.Deleted)
	if r.From >= r.To {
		return
	}
	s.hidden = s.hidden.ForkWithout(r)
	s.hidden.Add(hidden.Overlapping(r), nil)
	s.hidden.LimitRecent(RecentRanges)
}

// stable returns the start of the oldest transaction without a committed marker, or else the high watermark.
func (s *state) stable(highWatermark record.Offset) record.Offset {
	s.commit(highWatermark)
	stable := s.firstOpen()
	for _, c := range s.Pending {
		stable = min(stable, c.First)
	}
	return min(max(stable, s.Start), highWatermark)
}

func (s *state) entriesFrom(marker record.Offset) []abortedEntry {
	return s.Entries[sort.Search(len(s.Entries), func(i int) bool { return s.Entries[i].Marker >= marker }):]
}

// abortedIn returns the aborted transactions that overlap [from, end).
func (s *state) abortedIn(from, end record.Offset) (all []Aborted) {
	for _, e := range s.entriesFrom(from) {
		if e.Floor >= end {
			break
		}
		if e.First < end {
			all = append(all, e.Aborted)
		}
	}
	return all
}

// forgetAborted drops the entries below an offset. Their offsets stay hidden.
func (s *state) forgetAborted(below record.Offset) {
	s.Entries = slices.Clone(s.entriesFrom(below))
	s.Aborted = slices.Clone(s.Aborted.EndingAfter(below))
	s.Unmarked = slices.Clone(s.Unmarked.EndingAfter(below))
}

// ColdOffsets is for how many offsets before the local log of a tiered partition the hidden ones are kept, in at most 16 MiB.
// Only counts need them, because objects list their own.
const ColdOffsets = 1 << 27

// trim frees the memory for the offsets below the start of the local log.
func (s *state) trim(start, deleted record.Offset) {
	if start > s.Start {
		s.Start = start
		s.forgetAborted(start)
	}
	if deleted > s.Deleted {
		s.Deleted = deleted
		s.hidden.Add([]removal.Range{{To: deleted}}, nil)
	}
	if oldest := s.Start - ColdOffsets; oldest > max(s.Forgotten, s.Deleted)+ColdOffsets/8 {
		s.Forgotten = oldest
		s.hidden = s.hidden.ForkWithout(removal.Range{From: s.Deleted, To: oldest})
	}
}

const (
	// A last marker is remembered for sequence.Lifetime, or for crowdedLifetime among more than sequence.ProducersMax.
	// No batch or marker is under way for that long.
	crowdedLifetime = 10 * time.Minute
	// endedMax limits the last markers in any case, to about 30 MiB.
	endedMax = 1 << 18
)

// expire forgets the last markers of idle producers.
func (s *state) expire(now time.Time) {
	lifetime := sequence.Lifetime
	if len(s.Ended) > sequence.ProducersMax {
		lifetime = crowdedLifetime
	}
	limit := now.Add(-lifetime).UnixMilli()
	maps.DeleteFunc(s.Ended, func(id int64, e ending) bool { return e.Milli < limit && s.Open[id] == nil })
}

// evict forgets the oldest quarter of the last markers.
func (s *state) evict() {
	offsets := make([]record.Offset, 0, len(s.Ended))
	for _, e := range s.Ended {
		offsets = append(offsets, e.Offset)
	}
	slices.Sort(offsets)
	maps.DeleteFunc(s.Ended, func(id int64, e ending) bool { return e.Offset < offsets[len(offsets)/4] && s.Open[id] == nil })
}
