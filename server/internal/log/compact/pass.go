package compact

import (
	"context"
	"errors"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/record/codec"
)

// Log is what a pass needs of a log.
type Log interface {
	// Scan calls visit with the checked batches that have offsets in [from, end), until it returns an error.
	Scan(ctx context.Context, from, end record.Offset, visit func(record.Batch) error) error
	// Begin stores that records will be removed because of later ones below reach, and tombstones and markers below
	// purged.
	Begin(reach, purged record.Offset) error
	// Replace replaces the segments with the offsets [base, next) by the written batches.
	Replace(ctx context.Context, base, next record.Offset, write func(io.Writer) error) error
	// Finish stores the new LogState.Cleaned and LogState.Horizons.
	Finish(cleaned record.Offset, horizons []TombstoneHorizon) error
}

// Producers are the idempotent producers that a log remembers.
type Producers struct {
	// Oldest has the offset of the oldest batch that is needed to continue the sequence numbers of each producer id.
	Oldest map[int64]record.Offset
	End    record.Offset // later batches are not considered
}

// Pass is one run of the cleaner over a log.
type Pass struct {
	LogState
	Log       Log
	Producers Producers
	KeysMax   int
	Thorough  bool             // see Plan
	Clock     func() time.Time // for the end of the pass
	Room      func() int64     // returns the present Space.Room; nil: there is no limit
	// IsAborted reports whether the record at an offset is aborted. It is nil for a log without transactions, and
	// with Rules.Removed.
	IsAborted func(record.Offset) bool

	thinner codec.Thinner
	keys    keyTable // of the records from Cleaned on
	keyless bool     // one of these records has no key
}

// rule selects the records that stay. It is called with ascending offsets.
type rule struct {
	keeps func(record.Offset, *record.Record) bool
	// dropsAll reports whether no record of a batch stays, if that is known without reading them.
	dropsAll func(record.Batch) bool
	// purges reports whether the marker at an offset goes. It is called only with Pass.IsAborted.
	purges func(record.Offset) bool
}

// Run carries out a pass. more is true if there were more keys than KeysMax, so that another pass must follow. After an
// error or a crash, the log lacks only records that it may lack.
func (pl *Planner) Run(ctx context.Context, p *Pass) (more bool, _ error) {
	defer p.thinner.Close()
	if p.Thorough {
		pl.since = time.Time{}
	}
	if p.Removed != nil {
		return false, pl.dropRemoved(ctx, p)
	}
	pl.since = time.Time{}
	return p.dropReplaced(ctx)
}

// dropReplaced keeps the newest record of each key. A tombstone goes in a later pass than the older records of its key,
// so that no crash leaves these without it. Likewise, a marker goes in a later pass than the one that has applied it.
func (p *Pass) dropReplaced(ctx context.Context) (more bool, _ error) {
	ripe := p.ripe()
	if len(ripe) == 0 {
		return false, nil
	}
	end := ripe[len(ripe)-1].Next
	reach, err := p.readKeys(ctx, end)
	purge := p.purgeBelow()
	if err != nil || reach < p.Cleaned || reach == p.Cleaned && purge == 0 {
		return false, err
	}
	if err := p.Log.Begin(reach, purge); err != nil {
		return false, err
	}
	tombstonesEnd, newest := record.Offset(0), p.keys.offsets()
	nextNewest := func(from record.Offset) record.Offset {
		for len(newest) > 0 && newest[0] < from {
			newest = newest[1:]
		}
		if len(newest) == 0 {
			return reach
		}
		return newest[0]
	}
	keep := rule{keeps: func(o record.Offset, r *record.Record) bool {
		switch {
		case o >= reach || r.Key == nil || o == p.Limit-1: // readers wait for the last record
			return true
		case o < p.Cleaned && p.keys.has(r.Key), o >= p.Cleaned && nextNewest(o) != o, r.Value == nil && o < purge:
			return false
		case r.Value == nil:
			tombstonesEnd = o + 1
		}
		return true
	}, dropsAll: func(b record.Batch) bool {
		return !p.keyless && b.BaseOffset() >= p.Cleaned && nextNewest(b.BaseOffset()) >= b.NextOffset()
	}, purges: func(o record.Offset) bool {
		if purge <= o && o < reach {
			tombstonesEnd = o + 1
		}
		return o < purge && o != p.Limit-1
	}}
	var skipped error
	for _, g := range p.groups(ripe) {
		if g[0].Base >= reach {
			break
		}
		before := newest
		err = p.checkRoom(ctx, g, keep)
		newest = before
		if err == nil {
			_, err = p.rewrite(ctx, g, keep)
		}
		if errors.Is(err, ErrNoRoom) { // the later segments may make room for the next pass
			skipped = err
		} else if err != nil {
			return false, err
		}
	}
	if skipped != nil {
		return false, skipped
	}
	return reach < end, p.Log.Finish(reach, p.nextHorizons(purge, tombstonesEnd))
}

var errFull = errors.New("there is no room for another key")

// readKeys finds the newest offset of each key from Cleaned on. It returns the offset at which it has stopped.
func (p *Pass) readKeys(ctx context.Context, end record.Offset) (reach record.Offset, _ error) {
	p.keys = newKeyTable(p.KeysMax)
	entries := make([]keySlot, 0, 256)
	flush := func() error {
		if n := p.keys.add(entries); n < len(entries) {
			reach = entries[n].next - 1
			return errFull
		}
		entries = entries[:0]
		return nil
	}
	var records codec.Reader
	defer records.Close()
	var r record.Record
	err := p.Log.Scan(ctx, max(p.Cleaned, p.Start), end, func(b record.Batch) error {
		if b.Control() || p.isAborted(b) {
			return nil
		}
		records.Reset(b, record.BatchBytesMax)
		for o, ok := records.Next(&r); ok; o, ok = records.Next(&r) {
			p.keyless = p.keyless || r.Key == nil
			if r.Key == nil || o < p.Cleaned {
				continue
			}
			entries = append(entries, p.keys.entry(r.Key, o))
			if len(entries) == cap(entries) && flush() != nil {
				return errFull
			}
		}
		return records.Err()
	})
	if err == nil {
		err = flush()
	}
	if errors.Is(err, errFull) {
		return reach, nil
	}
	return end, err
}

// horizonsPerPeriod bounds the horizons. Tombstones may stay longer by this part of Rules.Tombstones.
const horizonsPerPeriod = 16

// nextHorizons returns the horizons after a pass that has left tombstones or markers in [purged, end).
func (p *Pass) nextHorizons(purged, end record.Offset) []TombstoneHorizon {
	horizons := slices.DeleteFunc(slices.Clone(p.Horizons), func(m TombstoneHorizon) bool { return m.Cleaned <= purged })
	n, now := len(horizons), p.Clock()
	if end == 0 || n > 0 && end <= horizons[n-1].Cleaned {
		return horizons
	}
	// While another replica is away, no horizon is used up. Then only the newest one moves.
	if period := p.Tombstones / horizonsPerPeriod; n > 2*horizonsPerPeriod || n > 0 && horizons[n-1].Time.Truncate(period).Equal(now.Truncate(period)) {
		horizons = horizons[:n-1]
	}
	return append(horizons, TombstoneHorizon{end, now})
}

// dropRemoved rewrites the segments in which enough records are removed.
func (pl *Planner) dropRemoved(ctx context.Context, p *Pass) error {
	pl.begin(&p.LogState)
	maps.DeleteFunc(pl.stored, func(_ record.Offset, c count) bool { return c.next <= p.Start })
	keep := rule{
		keeps: func(o record.Offset, _ *record.Record) bool { return o == p.Limit-1 || !p.Removed.Has(o) },
		dropsAll: func(b record.Batch) bool {
			return b.NextOffset() < p.Limit && p.Removed.Live(b.BaseOffset(), b.NextOffset()) == 0
		},
	}
	var skipped error
	for _, g := range p.groups(p.ripe()) {
		if err := pl.countRecords(ctx, p, g); err != nil {
			return err
		}
		garbage := pl.garbage(&p.LogState, g...)
		due := p.isWorthwhile(garbage, sizeOf(g)-pl.trimmed(&p.LogState, g[0])) || pl.isUrgentlyTrimmed(&p.LogState, g[0])
		if !due && !(p.Thorough && (garbage > 0 || pl.isMostlyTrimmed(&p.LogState, g[0]))) {
			continue
		}
		err := p.checkRoom(ctx, g, keep)
		if errors.Is(err, ErrNoRoom) { // the later segments may make room for the next pass
			skipped = err
			continue
		} else if err != nil {
			return err
		}
		next := g[len(g)-1].Next
		if err := p.Log.Begin(p.Limit, 0); err != nil { // any committed record may have caused a removal
			return err
		}
		kept, err := p.rewrite(ctx, g, keep)
		for _, s := range g {
			delete(pl.stored, s.Base)
		}
		if err != nil {
			return err
		}
		pl.stored[g[0].Base] = count{next, kept}
	}
	return skipped
}

// countRecords reads the segments that may have been cleaned before a restart.
func (pl *Planner) countRecords(ctx context.Context, p *Pass, segments []Segment) error {
	for _, s := range segments {
		if !pl.needsCount(&p.LogState, s) {
			continue
		}
		c := count{next: s.Next}
		err := p.Log.Scan(ctx, max(s.Base, p.Start), s.Next, func(b record.Batch) error {
			if !b.Control() {
				c.records += int64(b.Count())
			}
			return nil
		})
		if err != nil {
			return err
		}
		pl.stored[s.Base] = c
	}
	return nil
}

// rewrite replaces adjacent segments by one with the records that keep selects, and returns their number.
func (p *Pass) rewrite(ctx context.Context, g []Segment, keep rule) (kept int64, _ error) {
	err := p.Log.Replace(ctx, g[0].Base, g[len(g)-1].Next, func(w io.Writer) (err error) {
		kept, err = p.copyKept(ctx, g, keep, w)
		return err
	})
	return kept, err
}

func (p *Pass) isAborted(b record.Batch) bool {
	return p.IsAborted != nil && p.IsAborted(b.LastOffset())
}

// copyKept writes the batches for rewrite. None of them needs a marker any more.
func (p *Pass) copyKept(ctx context.Context, g []Segment, keep rule, w io.Writer) (kept int64, _ error) {
	var changed, empty record.Batch
	hasTransactions := p.IsAborted != nil
	err := p.Log.Scan(ctx, max(g[0].Base, p.Start), g[len(g)-1].Next, func(b record.Batch) (err error) {
		oldest, remembered := p.Producers.Oldest[sequence.ProducerOf(b)]
		// After a restart, sequence numbers and epochs are taken from these headers.
		isNeeded := b.ProducerID() >= 0 && b.BaseOffset() >= p.Producers.End || remembered && b.BaseOffset() >= oldest
		if b.Control() || hasTransactions && b.IsEmptied() { // the latter may stand for a lost marker
			if !hasTransactions || !keep.purges(b.LastOffset()) || isNeeded {
				_, err = w.Write(b)
			}
			return err
		}
		if p.isAborted(b) || keep.dropsAll(b) {
			empty = b.AppendEmpty(empty[:0])
			b = empty
		} else {
			b, err = p.thinner.Thin(b, keep.keeps)
			if err != nil {
				return err
			}
		}
		if b.Count() == 0 && !isNeeded {
			return nil
		}
		if hasTransactions && b.Transactional() {
			changed = append(changed[:0], b...)
			changed.SetTransactional(false)
			b = changed
		}
		if b.ProducerID() >= 0 && !isNeeded && !remembered && !b.Transactional() {
			// Its later batches may go, and then this one would give the producer an old sequence number.
			changed = append(changed[:0], b...)
			changed.SetProducer(-1, -1, -1)
			b = changed
		}
		kept += int64(b.Count())
		_, err = w.Write(b)
		return err
	})
	return kept, err
}
