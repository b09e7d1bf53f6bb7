// Package compact decides when a log is cleaned, and which of its records stay. It has two rules: a compacted topic
// keeps the newest record of each key, and a stream keeps the records that are not removed.
//
// The package is pure: its caller passes the time and the log.
package compact

import (
	"math"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Segment is a file of a log, with the offsets [Base, Next).
type Segment struct {
	Base, Next  record.Offset
	Bytes       int64
	First, Last time.Time // when its first and its last record were written, or later
}

// Mark says that the tombstones below Cleaned have been the only records of their keys since Time.
type Mark struct {
	Cleaned record.Offset
	Time    time.Time
}

// Removed is a set of offsets that only grows.
type Removed interface {
	Has(record.Offset) bool
	// Live returns how many offsets in [lo, hi) are not in the set.
	Live(lo, hi record.Offset) int64
}

// Rules are the settings of a log.
type Rules struct {
	Removed      Removed       // nil: the newest record of each key stays
	Lag          time.Duration // younger records are not removed, and replace no others
	LagMax       time.Duration // a record of this age makes any work worth a pass; 0: no limit
	Tombstones   time.Duration // how long a tombstone stays after the older records of its key have gone
	Retention    time.Duration // 0: segments never expire
	SegmentBytes int64
}

// View is a log at one moment.
type View struct {
	Rules
	Space      Space
	Now        time.Time
	Segments   []Segment // the last is the active one
	Start      record.Offset
	Limit      record.Offset // the end of the committed records
	PurgeLimit record.Offset // tombstones from there on stay
	Cleaned    record.Offset // no record is replaced by a later one below it
	Reach      record.Offset // no pass has changed a segment from there on
	Marks      []Mark        // in ascending order
}

// Planner decides about the passes over one log. It only remembers what saves work, so the zero value is always valid.
type Planner struct {
	since  time.Time               // since when there is work that is not worth a pass; zero: there is none
	stored map[record.Offset]count // the records in sealed segments, by their base; only with Rules.Removed
	// uncounted is the end of the segments that may have lost records before the first look. It is set with stored.
	uncounted record.Offset
}

type count struct {
	next    record.Offset
	records int64
}

// Plan is a decision about a log.
type Plan struct {
	DirtyBytes int64 // not compared yet, or the estimated size of the removed records
	Run        bool  // a pass is due
	Roll       bool  // the active segment is to be sealed before it
	Thorough   bool  // the pass also does the work that frees little space
}

const (
	// dirtyBytesMin is the least work that starts a pass at once.
	dirtyBytesMin = 1 << 20
	// Smaller work waits for quietTime, and a second more for each quietBytes of the log. That bounds the writes of the
	// cleaner for a log that changes slowly.
	quietTime    = time.Minute
	quietBytes   = 64 << 10
	quietTimeMax = 24 * time.Hour
	// groupBytesMax keeps a merged segment far below the limit of 2 GiB, because its batches may grow a little.
	groupBytesMax = 1 << 30
)

// Plan decides what to do now. With force, any work is worth a pass.
func (p *Planner) Plan(v *View, force bool) (plan Plan) {
	if len(v.Segments) == 0 {
		return plan
	}
	candidates, active := v.ripe(), v.Segments[len(v.Segments)-1]
	// A segment is sealed long before it is ripe. Sealing it at every look would leave very many small ones.
	mayRoll := active.Next > active.Base && (force || v.Lag == 0 || v.Now.Sub(active.First) >= v.Lag/4)
	if mayRoll {
		candidates = append(candidates[:len(candidates):len(candidates)], active)
	}
	var pending bool
	if v.Removed == nil {
		plan, pending = v.planKeys(candidates)
	} else {
		plan, pending = p.planRemovals(v, candidates)
	}
	if !pending {
		p.since = time.Time{}
		return plan
	}
	if p.since.IsZero() {
		p.since = v.Now
	}
	if force || v.isOverdue(candidates) || v.Now.Sub(p.since) >= v.quietTime() {
		plan.Run, plan.Thorough = true, true
		plan.Roll = plan.Roll || v.Removed == nil || p.garbage(v, active) > 0
	}
	plan.Roll = plan.Roll && mayRoll
	return plan
}

// isOverdue reports whether a segment that was not compared yet has a record of the age LagMax.
func (v *View) isOverdue(segments []Segment) bool {
	return v.LagMax > 0 && slices.ContainsFunc(segments, func(s Segment) bool { return s.Next > v.Cleaned && v.Now.Sub(s.First) >= v.LagMax })
}

func (v *View) quietTime() time.Duration {
	wait := quietTime
	if v.Removed == nil {
		wait = min(wait, max(v.Tombstones, time.Second))
	}
	return min(wait+time.Duration(sizeOf(v.Segments)/quietBytes)*time.Second, quietTimeMax)
}

// isWorthwhile reports whether a pass over total bytes has to write no more than it may free, or if space is short.
func (v *View) isWorthwhile(dirty, total int64) bool {
	return dirty >= min(dirtyBytesMin, v.SegmentBytes) && 2*dirty >= total || v.Space.urges(dirty, total)
}

func (v *View) planKeys(candidates []Segment) (plan Plan, pending bool) {
	dirty := v.dirtyBytes(candidates)
	due := v.isWorthwhile(dirty, sizeOf(candidates))
	return Plan{DirtyBytes: v.dirtyBytes(v.Segments), Run: due, Roll: due}, dirty > 0 || v.purgeBelow() > 0
}

func (v *View) dirtyBytes(segments []Segment) (n int64) {
	for _, s := range segments {
		if s.Next > v.Cleaned {
			n += s.Bytes
		}
	}
	return n
}

func (p *Planner) planRemovals(v *View, candidates []Segment) (plan Plan, pending bool) {
	p.begin(v)
	for _, g := range v.groups(candidates) {
		garbage := p.garbage(v, g...)
		if plan.DirtyBytes += garbage; v.isWorthwhile(garbage, sizeOf(g)-p.trimmed(v, g[0])) {
			plan.Run, plan.Roll = true, g[len(g)-1].Base == v.Segments[len(v.Segments)-1].Base
		}
	}
	if v.Space.IsLow() && slices.ContainsFunc(v.ripe(), func(s Segment) bool { return p.needsCount(v, s) }) {
		plan.Run = true
	}
	if first := v.Segments[0]; p.isMostlyTrimmed(v, first) {
		plan.DirtyBytes += p.trimmed(v, first)
		if len(v.Segments) == 1 && len(candidates) == 1 { // once it is sealed, later trims may delete it without a copy
			plan.Run, plan.Roll = true, true
		}
		plan.Run = plan.Run || len(v.ripe()) > 0 && p.isUrgentlyTrimmed(v, first)
	}
	return plan, plan.DirtyBytes > 0
}

func (p *Planner) begin(v *View) {
	if p.stored == nil {
		p.stored, p.uncounted = make(map[record.Offset]count), min(v.Reach, v.Segments[len(v.Segments)-1].Base)
	}
}

// trimmed estimates the bytes of a segment that are below the start of the log.
func (p *Planner) trimmed(v *View, s Segment) int64 {
	stored, known := p.recordsIn(v, s)
	if all := p.allIn(s); known && stored < all {
		return int64(float64(s.Bytes) * float64(all-stored) / float64(all))
	}
	return 0
}

// isMostlyTrimmed reports whether the trimmed part of a segment is larger than the rest of the log.
func (p *Planner) isMostlyTrimmed(v *View, s Segment) bool {
	return v.isWorthwhile(p.trimmed(v, s), sizeOf(v.Segments))
}

// isUrgentlyTrimmed reports whether the disk needs the trimmed part of a segment.
func (p *Planner) isUrgentlyTrimmed(v *View, s Segment) bool {
	return v.Space.urges(p.trimmed(v, s), sizeOf(v.Segments))
}

// needsCount reports whether a segment has removed records, which may have left it before a restart.
func (p *Planner) needsCount(v *View, s Segment) bool {
	_, known := p.recordsIn(v, s)
	return !known && p.garbage(v, s) > 0
}

// garbage estimates the bytes of the removed records in segments. It is 0 only if there are none.
func (p *Planner) garbage(v *View, segments ...Segment) (bytes int64) {
	for _, s := range segments {
		lo, hi := max(s.Base, v.Start), min(s.Next, v.Limit-1) // the last record stays
		if lo >= hi {
			continue
		}
		stored, known := p.recordsIn(v, s)
		switch dead := stored - int64(s.Next-hi) - v.Removed.Live(lo, hi); {
		case dead <= 0:
		case !known: // the records may have gone before a restart
			bytes++
		default:
			bytes += max(1, int64(float64(s.Bytes)*float64(dead)/float64(max(stored, p.allIn(s)))))
		}
	}
	return bytes
}

// allIn returns the number of records in a segment, including those below the start of the log.
func (p *Planner) allIn(s Segment) int64 {
	if c, ok := p.stored[s.Base]; ok && c.next == s.Next {
		return c.records
	}
	return int64(s.Next - s.Base)
}

// recordsIn returns how many records a segment has at most from the start of the log on.
func (p *Planner) recordsIn(v *View, s Segment) (n int64, known bool) {
	return min(p.allIn(s), int64(max(0, s.Next-max(s.Base, v.Start)))), p.stored[s.Base].next == s.Next || s.Base >= p.uncounted
}

// ripe returns the first segments, which a pass may replace.
func (v *View) ripe() []Segment {
	for i, s := range v.Segments {
		if i == len(v.Segments)-1 || s.Next > v.Limit || v.Lag > 0 && v.Now.Sub(s.Last) < v.Lag {
			return v.Segments[:i]
		}
	}
	return nil
}

// groups splits segments into runs, each of which becomes one segment.
func (v *View) groups(segments []Segment) (all [][]Segment) {
	for len(segments) > 0 {
		n, bytes := 1, segments[0].Bytes
		for ; n < len(segments); n++ {
			s := segments[n]
			if bytes += s.Bytes; bytes > min(v.SegmentBytes, groupBytesMax, v.Space.Room()) || s.Next-segments[0].Base > math.MaxInt32 ||
				s.Base != segments[n-1].Next || !v.expireTogether(segments[0], s) {
				break
			}
		}
		all, segments = append(all, segments[:n]), segments[n:]
	}
	return all
}

// expireTogether reports whether two segments may be merged, which gives both the age of the younger one. The periods
// are fixed. With a largest difference of age instead, repeated merges would keep a record for ever.
func (v *View) expireTogether(a, b Segment) bool {
	return v.Retention == 0 || a.Last.Truncate(v.Retention/16).Equal(b.Last.Truncate(v.Retention/16))
}

// purgeBelow returns the offset below which tombstones may be removed, or 0.
func (v *View) purgeBelow() (below record.Offset) {
	for _, m := range v.Marks {
		if m.Cleaned > v.PurgeLimit || v.Now.Sub(m.Time) < v.Tombstones {
			break
		}
		below = m.Cleaned
	}
	return below
}

func sizeOf(segments []Segment) (bytes int64) {
	for _, s := range segments {
		bytes += s.Bytes
	}
	return bytes
}
