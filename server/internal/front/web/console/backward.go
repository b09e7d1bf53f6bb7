package console

import (
	"cmp"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/front/web/records"
)

// A log is read only forwards, so a backward search reads ranges of offsets, each before the last. A range is twice as
// long as the last range of its partition if that took less than rangeTime.
const (
	rangeOffsetsMin = 256
	rangeOffsetsMax = 1 << 18
	rangeTime       = 250 * time.Millisecond
)

// A lane is the state of one partition in a backward search.
type lane struct {
	id     partition.ID
	lo, hi record.Offset // not read yet
	size   record.Offset // of the next range
	newest int64         // no unread record is ordered after this timestamp
	resume record.Offset // after the newest match that was found but not sent; 0: none
}

// A merger orders the matches of several lanes by time, and keeps only as many as the search may still send.
type merger struct {
	lanes   map[partition.ID]*lane
	pending []row // newest first
}

// next returns the lane whose unread records may be the newest, or nil if no lane can contribute a match.
func (m *merger) next() (best *lane) {
	for _, l := range m.lanes {
		if l.lo < l.hi && l.resume == 0 && (best == nil || cmp.Or(cmp.Compare(l.newest, best.newest), int(best.id-l.id)) > 0) {
			best = l
		}
	}
	return best
}

// add takes the matches of a range in the order of their offsets.
func (m *merger) add(l *lane, rows []row, room int) {
	for _, r := range slices.Backward(rows) {
		l.newest = min(l.newest, r.order) // clients set the times, so they need not grow with the offsets
		r.order = l.newest
		m.pending = append(m.pending, r)
	}
	slices.SortStableFunc(m.pending, func(a, b row) int { return cmp.Compare(b.order, a.order) })
	m.keep(room)
}

// keep leaves all but the first n pending matches to the continuation of the search.
func (m *merger) keep(n int) {
	n = min(n, len(m.pending))
	for _, r := range m.pending[n:] {
		l := m.lanes[r.Partition]
		l.resume = max(l.resume, r.Offset+1)
	}
	m.pending = m.pending[:n]
}

// ready removes and returns the matches that no unread record can precede.
func (m *merger) ready() []row {
	n := len(m.pending)
	if l := m.next(); l != nil {
		for n > 0 && m.pending[n-1].order < l.newest {
			n--
		}
	}
	rows := m.pending[:n]
	m.pending = slices.Clone(m.pending[n:])
	return rows
}

func (m *merger) unread() (offsets int64) {
	for _, l := range m.lanes {
		offsets += int64(max(0, l.hi-l.lo))
	}
	return offsets
}

// rest makes the unsent matches unread again, and returns the ends of what a continuation must read. It leaves out the
// finished partitions.
func (m *merger) rest() records.Positions {
	m.keep(0)
	ends := records.Positions{}
	for _, l := range m.lanes {
		l.hi = max(l.hi, l.resume)
		if l.hi > l.lo {
			ends[l.id] = l.hi
		}
	}
	return ends
}

func (r *searchResults) newMerger() (*merger, *errcode.Error) {
	_, starts, err := records.ParseFrom(r.start.Next)
	ends := r.start.Ends()
	before := ends
	if err == nil && r.r.Form.Has("before") {
		_, before, err = records.ParseFrom(r.r.Form.Get("before"))
		if err == nil && before == nil {
			err = errcode.New(errcode.BadAddress, "the parameter before has no offsets of partitions", "start the search again")
		}
	}
	m := &merger{lanes: map[partition.ID]*lane{}}
	for id, lo := range starts {
		m.lanes[id] = &lane{id: id, lo: lo, hi: min(ends[id], before[id]), size: rangeOffsetsMin, newest: math.MaxInt64}
	}
	unreadAtPause, _ := strconv.ParseInt(r.r.Form.Get("unread"), 10, 64) // 0 unless the search continues
	if m.unread() < unreadAtPause {
		r.add(records.Page{Warnings: []*errcode.Error{errDeletedMeanwhile}})
	}
	return m, err
}

var errDeletedMeanwhile = errcode.New(errcode.OffsetOutOfRange, "the oldest records were deleted while the search was paused", "")

func (r *searchResults) searchBackward(q records.Query) (update, *errcode.Error) {
	m, err := r.newMerger()
	if err != nil {
		return update{}, err
	}
	var reported time.Time
	for l := m.next(); l != nil && !r.isOver(); l = m.next() {
		if err := r.readRange(q, m, l); err != nil {
			r.report(records.Page{}, m.unread(), m.pending)
			return update{}, err
		}
		if rows := m.ready(); len(rows) > 0 || time.Since(reported) >= rangeTime {
			r.report(records.Page{}, m.unread(), rows)
			reported = time.Now()
		}
	}
	r.report(records.Page{}, m.unread(), nil)
	rest := m.rest()
	switch {
	case len(rest) == 0:
		return r.end(), nil
	case r.r.Form.Get("from") == "":
		return r.pause("before", rest.String(), "unread", strconv.FormatInt(m.unread(), 10)), nil
	}
	return r.pause("before", rest.String(), "from", r.start.Next), nil // a relative start would move
}

// readRange reads the newest unread range of a lane.
func (r *searchResults) readRange(q records.Query, m *merger, l *lane) *errcode.Error {
	begin := time.Now()
	lo := max(l.lo, l.hi-l.size)
	room := matchesMax - r.found
	q.Between(r.start, l.id, lo, l.hi)
	q.Limit = records.LimitMax
	total := r.scanned + m.unread()
	q.Progress = func(p records.Page) { r.report(p, total-r.scanned-p.Scanned, nil) }
	var rows []row
	oldest := l.newest
	for isFirst := true; ; isFirst = false {
		page, err := r.gate.Records.Read(r.r.Context(), r.client, q)
		if err != nil {
			return err
		}
		r.add(page)
		if isFirst && page.Scanned > 0 {
			oldest = page.FirstTime
		}
		if slices.ContainsFunc(page.Warnings, func(w *errcode.Error) bool { return w.Code == errcode.OffsetOutOfRange }) {
			l.lo = lo // the older records are deleted too
		}
		// One match beyond the room remains, so that the merger notes where to resume.
		for _, match := range page.Records[max(0, len(page.Records)-room-1):] {
			shown := r.rowOf(match, listedBytes)
			shown.order = match.Timestamp
			rows = append(rows, shown)
		}
		rows = slices.Delete(rows, 0, max(0, len(rows)-room-1))
		if page.Remaining == 0 {
			break
		}
		q.Continue(page)
	}
	m.add(l, rows, room)
	l.hi = lo
	l.newest = min(l.newest, oldest)
	if time.Since(begin) < rangeTime {
		l.size = min(2*l.size, rangeOffsetsMax)
	}
	return nil
}
