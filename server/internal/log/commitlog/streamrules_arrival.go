package commitlog

import (
	"slices"

	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/limits"
)

// noteArrival prepares an inventory for the timestamps of g. The caller holds writeMu.
func (sr *streamRules) noteArrival(inv *inventory, g *writeGroup) {
	if !inv.exact {
		return
	}
	now := inv.arrivalTime()
	times := g.times
	switch {
	case sr.cfg.settings().AppendTime:
		times = limits.NoTimes
		times.Add(inv.clock.now())
	case g.whole && !inv.CoversArrival(now):
		_ = inv.eachRecord(g, func(_ record.Offset, r *record.Record) bool { // the batches were checked
			times.Add(r.Timestamp)
			return true
		})
	}
	inv.mu.Lock()
	defer inv.mu.Unlock()
	inv.mustStore = inv.Arrive(times, now) || inv.mustStore
}

// segmentArrivalsMax keeps the note of a log with many segments small.
const segmentArrivalsMax = 256

// beginArrivals completes a note whose records were written without arrivals, by the times of the segments. Any
// timestamp may be that of a client, so a record counts from the last write to its segment.
func (sr *streamRules) beginArrivals(note *limits.Note, l Log, isNew bool) {
	end := l.End()
	note.Noted = limits.Arrival{From: end, Time: sr.cfg.Clock.Late().UnixMilli()}
	files, hasFiles := l.(rewritable)
	hasExpired := !isNew && note.Rules.MaxAge > 0 // then an earlier version has noted the arrivals
	if !hasFiles || hasExpired || l.LogStart() == end {
		return
	}
	note.Arrivals = nil
	note.StampedTTLs = end
	segments := slices.DeleteFunc(files.Segments(), func(s logdir.SegmentInfo) bool { return s.Base >= end })
	for run := range slices.Chunk(segments, 1+len(segments)/segmentArrivalsMax) {
		last := sr.cfg.Clock.LateAt(run[len(run)-1].Last).UnixMilli()
		note.Arrivals = append(note.Arrivals, limits.Arrival{From: run[0].Base, Since: last, Time: last})
	}
	note.Arrivals = append(note.Arrivals, limits.Arrival{From: end})
}
