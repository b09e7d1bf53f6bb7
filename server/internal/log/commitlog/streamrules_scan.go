package commitlog

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/record/codec"
	"github.com/trunkline-mq/trunkline/server/internal/log/removal"
)

// selection returns the first wanted offset from one on.
type selection interface {
	Next(from record.Offset) record.Offset
}

// seekRecords is the most unwanted records that a reader reads through. It seeks past a longer gap.
const seekRecords = 1 << 10

// recordScanner walks the records of batches. It keeps its memory from one to the next.
type recordScanner struct {
	batch  codec.Reader
	record record.Record
}

// each calls visit for the records of a batch until it returns false, and reports whether it has always returned true.
func (s *recordScanner) each(b record.Batch, visit func(record.Offset, *record.Record) bool) (bool, error) {
	if b.Control() {
		return true, nil
	}
	s.batch.Reset(b, record.BatchBytesMax)
	defer s.release()
	for off, ok := s.batch.Next(&s.record); ok; off, ok = s.batch.Next(&s.record) {
		if !visit(off, &s.record) {
			return false, nil
		}
	}
	return true, s.batch.Err()
}

// release drops the references to the last batch.
func (s *recordScanner) release() {
	s.batch.Reset(nil, 0)
	clear(s.record.Headers[:cap(s.record.Headers)])
	s.record.Key, s.record.Value = nil, nil
}

// scan calls visit for the selected records in a range of the leader's log, with the inventory's lock held, until it
// returns false. A damaged record is passed as its standIn, so that it is not taken for a removed one. The caller holds
// writeMu, or builds the inventory.
func (sr *streamRules) scan(ctx context.Context, inv *inventory, want selection, in removal.Range, visit func(record.Offset, *record.Record) bool) error {
	var r Reader
	idle := func() {
		if r != nil {
			r.Idle()
		}
		r = nil
	}
	defer idle()
	next := want.Next(in.From)
	more := true
	pass := func(off record.Offset, rec *record.Record) bool {
		if off > next {
			next = want.Next(off)
		}
		if off == next && off < in.To {
			more = visit(off, rec)
			next = want.Next(off + 1)
		}
		return more
	}
	for more && next < in.To {
		var b record.Batch
		err := ctx.Err()
		if !sr.isCurrent(inv) {
			return errOutdated
		}
		if err == nil && (r == nil || next > r.Offset()+seekRecords) {
			idle()
			r, err = inv.log.Reader(ctx, next)
		}
		if err == nil {
			b, err = r.Next(ctx, in.To)
		}
		damage, damaged := errors.AsType[*logio.CorruptError](err)
		switch {
		case err == nil:
			inv.mu.Lock()
			_, err = inv.scanner.each(b, pass)
			inv.mu.Unlock()
			damaged = err != nil
			if damaged {
				damage = &logio.CorruptError{Partition: sr.cfg.name, Offset: next, Err: err}
			}
		case errors.Is(err, logio.ErrEnd):
			return nil
		case errors.Is(err, logio.ErrMoved):
			idle()
			continue
		case errors.Is(err, storage.ErrOffsetOutOfRange) && inv.log.LogStart() > next:
			idle()
			next = want.Next(inv.log.LogStart())
			continue
		case !damaged || r == nil:
			return err
		}
		if damaged {
			if d := sr.route.Load().driver; d != nil && d.Damaged(damage) {
				return damage // another replica takes over
			}
			end := min(r.Skip(ctx), in.To)
			inv.mu.Lock()
			inv.damage = damage
			for next < end {
				if !pass(next, standIn(next, inv.arrivalTime())) { // pass advances next
					break
				}
			}
			inv.mu.Unlock()
		}
		next = want.Next(max(next, r.Offset()))
	}
	return nil
}

// standIn returns the record that the inventory gets in place of a damaged one. Its subject is unique. So a limit per
// subject does not remove the damaged record, which a repair may still restore.
func standIn(off record.Offset, now int64) *record.Record {
	r := &record.Record{Timestamp: now}
	jetstream.SetSubject(r, fmt.Appendf(nil, " %d", off))
	return r
}

// offsetList is a selection of ascending offsets.
type offsetList []record.Offset

// Next implements selection.
func (l offsetList) Next(from record.Offset) record.Offset {
	if i, _ := slices.BinarySearch(l, from); i < len(l) {
		return l[i]
	}
	return math.MaxInt64
}
