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

// TombstoneHorizon says that the tombstones below Cleaned have been the only records of their keys since Time.
// No batch has needed the markers below it since then.
type TombstoneHorizon struct {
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

// LogState is a log at one moment.
type LogState struct {
	Rules
	Space      Space
	Now        time.Time
	Segments   []Segment // the last is the active one
	Start      record.Offset
	Limit      record.Offset      // the end of the committed and decided records
	PurgeLimit record.Offset      // tombstones and markers from there on stay
	Cleaned    record.Offset      // no record is replaced by a later one below it
	Reach      record.Offset      // no pass has changed a segment from there on
	Horizons   []TombstoneHorizon // in ascending order
	ClockLag   time.Duration      // the age of a horizon counts only up to this long before Now

	aged record.Offset // the horizons up to it are old enough, whatever their times; set by Plan
}

// Planner decides about the passes over one log. It only remembers what saves work, so the zero value is always valid.
type Planner struct {
	since  time.Time               // since when there is work that is not worth a pass; zero: there is none
	stored map[record.Offset]count // the records in sealed segments, by their base; only with Rules.Removed
	// uncounted is the end of the segments that may have lost records before the first look. It is set with stored.
	uncounted record.Offset

	// The age of one horizon is measured by the elapsed time, because its own time may be from a clock that was ahead.
	watched      TombstoneHorizon
	watchedSince time.Time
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
func (p *Planner) Plan(state *LogState, force bool) (plan Plan) {
	if len(state.Segments) == 0 {
		return plan
	}
	p.watchHorizons(state)
	candidates, active := state.ripe(), state.Segments[len(state.Segments)-1]
	// A segment is sealed long before it is ripe. Sealing it at every look would leave very many small ones.
	isOldEnough := state.Lag == 0 || state.Now.Sub(active.First) >= state.Lag/4
	isReachable := active.Base <= state.Limit // false after the beginning of an open transaction
	mayRoll := active.Next > active.Base && (force || isOldEnough && isReachable)
	if mayRoll {
		candidates = append(candidates[:len(candidates):len(candidates)], active)
	}
	var pending bool
	if state.Removed == nil {
		plan, pending = state.planKeys(candidates)
	} else {
		plan, pending = p.planRemovals(state, candidates)
	}
	if !pending {
		p.since = time.Time{}
		return plan
	}
	if p.since.IsZero() {
		p.since = state.Now
	}
	if force || state.isOverdue(candidates) || state.Now.Sub(p.since) >= state.quietTime() {
		plan.Run, plan.Thorough = true, true
		plan.Roll = plan.Roll || state.Removed == nil || p.garbage(state, active) > 0
	}
	plan.Roll = plan.Roll && mayRoll
	return plan
}

// HasYoungWork reports whether sealed segments have work that a pass skips. Call it after Plan.
func (p *Planner) HasYoungWork(state *LogState) bool {
	young := state.Segments[len(state.ripe()) : len(state.Segments)-1]
	if state.Removed == nil {
		return state.dirtyBytes(young) > 0
	}
	return p.garbage(state, young...) > 0
}

func (p *Planner) watchHorizons(state *LogState) {
	if len(state.Horizons) == 0 {
		return
	}
	if !slices.Contains(state.Horizons, p.watched) {
		p.watched = state.Horizons[len(state.Horizons)-1]
		p.watchedSince = state.Now
	}
	if state.Now.Sub(p.watchedSince) >= state.Tombstones {
		state.aged = p.watched.Cleaned
	}
}

// isOverdue reports whether a segment that was not compared yet has a record of the age LagMax.
func (state *LogState) isOverdue(segments []Segment) bool {
	return state.LagMax > 0 && slices.ContainsFunc(segments, func(s Segment) bool { return s.Next > state.Cleaned && state.Now.Sub(s.First) >= state.LagMax })
}

func (state *LogState) quietTime() time.Duration {
	wait := quietTime
	if state.Removed == nil {
		wait = min(wait, max(state.Tombstones, time.Second))
	}
	return min(wait+time.Duration(sizeOf(state.Segments)/quietBytes)*time.Second, quietTimeMax)
}

// isWorthwhile reports whether a pass over total bytes has to write no more than it may free, or if space is short.
func (state *LogState) isWorthwhile(dirty, total int64) bool {
	return dirty >= min(dirtyBytesMin, state.SegmentBytes) && 2*dirty >= total || state.Space.urges(dirty, total)
}

func (state *LogState) planKeys(candidates []Segment) (plan Plan, pending bool) {
	dirty := state.dirtyBytes(candidates)
	due := state.isWorthwhile(dirty, sizeOf(candidates))
	return Plan{DirtyBytes: state.dirtyBytes(state.Segments), Run: due, Roll: due}, dirty > 0 || state.purgeBelow() > 0
}

func (state *LogState) dirtyBytes(segments []Segment) (n int64) {
	for _, s := range segments {
		if s.Next > state.Cleaned {
			n += s.Bytes
		}
	}
	return n
}

func (p *Planner) planRemovals(state *LogState, candidates []Segment) (plan Plan, pending bool) {
	p.begin(state)
	for _, g := range state.groups(candidates) {
		garbage := p.garbage(state, g...)
		plan.DirtyBytes += garbage
		if state.isWorthwhile(garbage, sizeOf(g)-p.trimmed(state, g[0])) {
			plan.Run = true
			plan.Roll = g[len(g)-1].Base == state.Segments[len(state.Segments)-1].Base
		}
	}
	if state.Space.IsLow() && slices.ContainsFunc(state.ripe(), func(s Segment) bool { return p.needsCount(state, s) }) {
		plan.Run = true
	}
	if first := state.Segments[0]; p.isMostlyTrimmed(state, first) {
		plan.DirtyBytes += p.trimmed(state, first)
		if len(state.Segments) == 1 && len(candidates) == 1 { // once it is sealed, later trims may delete it without a copy
			plan.Run, plan.Roll = true, true
		}
		plan.Run = plan.Run || len(state.ripe()) > 0 && p.isUrgentlyTrimmed(state, first)
	}
	return plan, plan.DirtyBytes > 0
}

func (p *Planner) begin(state *LogState) {
	if p.stored == nil {
		p.stored, p.uncounted = make(map[record.Offset]count), min(state.Reach, state.Segments[len(state.Segments)-1].Base)
	}
}

// trimmed estimates the bytes of a segment that are below the start of the log.
func (p *Planner) trimmed(state *LogState, s Segment) int64 {
	stored, known := p.recordsIn(state, s)
	if all := p.allIn(s); known && stored < all {
		return int64(float64(s.Bytes) * float64(all-stored) / float64(all))
	}
	return 0
}

// isMostlyTrimmed reports whether the trimmed part of a segment is larger than the rest of the log.
func (p *Planner) isMostlyTrimmed(state *LogState, s Segment) bool {
	return state.isWorthwhile(p.trimmed(state, s), sizeOf(state.Segments))
}

// isUrgentlyTrimmed reports whether the disk needs the trimmed part of a segment.
func (p *Planner) isUrgentlyTrimmed(state *LogState, s Segment) bool {
	return state.Space.urges(p.trimmed(state, s), sizeOf(state.Segments))
}

// needsCount reports whether a segment has removed records, which may have left it before a restart.
func (p *Planner) needsCount(state *LogState, s Segment) bool {
	_, known := p.recordsIn(state, s)
	return !known && p.garbage(state, s) > 0
}

// garbage estimates the bytes of the removed records in segments. It is 0 only if there are none.
func (p *Planner) garbage(state *LogState, segments ...Segment) (bytes int64) {
	for _, s := range segments {
		lo, hi := max(s.Base, state.Start), min(s.Next, state.Limit-1) // the last record stays
		if lo >= hi {
			continue
		}
		stored, known := p.recordsIn(state, s)
		switch dead := stored - int64(s.Next-hi) - state.Removed.Live(lo, hi); {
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
func (p *Planner) recordsIn(state *LogState, s Segment) (n int64, known bool) {
	return min(p.allIn(s), int64(max(0, s.Next-max(s.Base, state.Start)))), p.stored[s.Base].next == s.Next || s.Base >= p.uncounted
}

// ripe returns the first segments, which a pass may replace.
func (state *LogState) ripe() []Segment {
	for i, s := range state.Segments {
		if i == len(state.Segments)-1 || s.Next > state.Limit || state.Lag > 0 && state.Now.Sub(s.Last) < state.Lag {
			return state.Segments[:i]
		}
	}
	return nil
}

// groups splits segments into runs, each of which becomes one segment.
func (state *LogState) groups(segments []Segment) (all [][]Segment) {
	for len(segments) > 0 {
		n, bytes := 1, segments[0].Bytes
		for ; n < len(segments); n++ {
			s := segments[n]
			bytes += s.Bytes
			isTooLarge := bytes > min(state.SegmentBytes, groupBytesMax, state.Space.Room()) || s.Next-segments[0].Base > math.MaxInt32
			if isTooLarge || s.Base != segments[n-1].Next || !state.expireTogether(segments[0], s) {
				break
			}
		}
		all = append(all, segments[:n])
		segments = segments[n:]
	}
	return all
}

// expireTogether reports whether two segments may be merged, which gives both the age of the younger one. The periods
// are fixed. With a largest difference of age instead, repeated merges would keep a record for ever.
func (state *LogState) expireTogether(a, b Segment) bool {
	return state.Retention == 0 || a.Last.Truncate(state.Retention/16).Equal(b.Last.Truncate(state.Retention/16))
}

// purgeBelow returns the offset below which tombstones may be removed, or 0.
func (state *LogState) purgeBelow() (below record.Offset) {
	for _, m := range state.Horizons {
		isOld := m.Cleaned <= state.aged || state.Now.Sub(m.Time)-state.ClockLag >= state.Tombstones
		if m.Cleaned > state.PurgeLimit || !isOld {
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
