package commitlog

import (
	"bufio"
	"context"
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// This file has the reads of a broker that does not lead. The leader supplies the bounds and the removed offsets. This
// broker's replica supplies the bytes where it is known to have the leader's, and otherwise the leader does.

// ReadCounts are the bytes of batches that a broker has read for its readers. It is safe for concurrent use.
type ReadCounts struct {
	Local     atomic.Int64 // without another broker
	Forwarded atomic.Int64 // from the leader
}

// add has no effect on nil.
func (c *ReadCounts) add(bytes int64, isForwarded bool) {
	switch {
	case c == nil:
	case isForwarded:
		c.Forwarded.Add(bytes)
	default:
		c.Local.Add(bytes)
	}
}

// ownCopy is this broker's replica at one moment.
type ownCopy struct {
	replica *Replica
	epoch   record.Epoch
	era     uint64        // see cleaning.era
	end     record.Offset // see replica.Replica.Agreed
}

// continues reports whether the log has only grown since an earlier look.
func (c ownCopy) continues(earlier ownCopy) bool {
	return c.replica == earlier.replica && c.epoch == earlier.epoch && c.era == earlier.era && c.end >= earlier.end
}

// reportDamage starts a repair if the error of a read is damage.
func (c ownCopy) reportDamage(err error) {
	if damage, ok := errors.AsType[*logio.CorruptError](err); ok {
		c.replica.driver.Damaged(damage)
	}
}

// lookAtOwnCopy returns the zero value without a replica.
func (p *Partition) lookAtOwnCopy() ownCopy {
	p.inFlight.mu.Lock()
	defer p.inFlight.mu.Unlock()
	r := p.inFlight.replica
	if r == nil || r.driver == nil {
		return ownCopy{}
	}
	return ownCopy{replica: r, epoch: r.machine.Epoch(), era: p.cleaning.era.Load(), end: r.machine.Agreed()}
}

// ownCopyAt reports whether this broker's replica can stand in for the leader at an offset below the high watermark.
func (f *Fetcher) ownCopyAt(r *route, off record.Offset) (ownCopy, bool) {
	if r.role != roleForwarding || !r.isReplicated() {
		return ownCopy{}, false
	}
	c := f.ownCopy()
	isCurrent := c.epoch == r.epoch && c.epoch >= r.remote.Epoch() // a later leader may have committed other records
	if off >= c.end || !isCurrent || off < r.remote.LogStart() {
		return c, false
	}
	return c, !f.cfg.isTiered() || f.tiering.CheckStart() == nil && off >= f.tiering.EvictedBelow()
}

// awaitDeletions precedes a read of the own copy. Messages leave a stream without a new high watermark, and a group reads
// without a Refresh.
func (f *Fetcher) awaitDeletions(ctx context.Context, r *route, off record.Offset) error {
	if !f.removals.inUse.Load() {
		return nil
	}
	return r.remote.RefreshAt(ctx, off)
}

// ownReadTime limits the wait for the storage plugin, after which the leader is asked.
const ownReadTime = time.Second

// ownExtent returns an extent of this broker's replica, or nil if the leader must be asked. Its only error is
// logio.ErrNoDescriptor, after which the caller should first send the extents that it has.
func (f *Fetcher) ownExtent(ctx context.Context, r *route, off, end record.Offset, limit int64) (Extent, error) {
	c, ok := f.ownCopyAt(r, off)
	if !ok || off >= end || f.awaitDeletions(ctx, r, off) != nil {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, ownReadTime)
	defer cancel()
	e, err := c.replica.log.Extent(ctx, off, min(end, c.end), limit)
	if errors.Is(err, logio.ErrNoDescriptor) {
		return nil, err
	}
	if err != nil {
		if _, isDamage := errors.AsType[*logio.CorruptError](err); isDamage || errors.Is(err, logio.ErrEnd) {
			c.reportDamage(findDamage(ctx, c.replica.log, off, off+1))
		}
		return nil, nil
	}
	switch {
	case !isIntact(e, off, c.replica.files.GapsBelow()):
		c.reportDamage(findDamage(ctx, c.replica.log, off, min(end, c.end))) // the extent's end may be damaged too
	case f.ownCopy().continues(c):
		return e, nil
	}
	e.Release()
	return nil, nil
}

var checkBuffers = sync.Pool{New: func() any { return bufio.NewReaderSize(nil, 128<<10) }}

// isIntact checks the checksums and offsets of an extent that begins with the batch of an offset. A client would get the
// damage again with each retry, although the leader has the records.
func isIntact(e Extent, off, gapsBelow record.Offset) bool {
	from := checkBuffers.Get().(*bufio.Reader)
	defer checkBuffers.Put(from)
	defer from.Reset(nil)
	from.Reset(e.Reader())
	next, _ := e.Place()
	for next = min(next, off); ; {
		base, after, err := record.CheckNext(from)
		if err != nil {
			return err == io.EOF && next == e.End()
		}
		if base < next || base > next && base >= gapsBelow {
			return false
		}
		next = after
	}
}

// findDamage returns the first error of a reader of [from, end).
func findDamage(ctx context.Context, l Log, from, end record.Offset) error {
	r, err := l.Reader(ctx, from)
	if err != nil {
		return err
	}
	defer r.Idle()
	for err == nil {
		_, err = r.Next(ctx, end)
	}
	return err
}

// nearReader reads each batch from this broker's replica if it can, and otherwise from the leader.
type nearReader struct {
	fetcher *Fetcher
	route   *route
	next    record.Offset

	far         Reader        // of the leader's log; nil while own is used
	own         Reader        // nil while far is used
	copy        ownCopy       // when own was opened
	failedBelow record.Offset // the replica has failed before this offset

	admit   func(bytes int) error // may be nil
	refusal error                 // its last result

	// A run of reads from the replica ends with Idle, or after ownReadTime.
	run    context.Context
	endRun context.CancelFunc
}

// SetAdmit applies to the reads of the replica. Call it before the first one.
func (r *nearReader) SetAdmit(admit func(bytes int) error) {
	r.admit = func(bytes int) error {
		r.refusal = admit(bytes)
		return r.refusal
	}
}

// Next implements Reader.
func (r *nearReader) Next(ctx context.Context, end record.Offset) (record.Batch, error) {
	for r.next < end {
		c, ok := r.fetcher.ownCopyAt(r.route, r.next)
		if !ok || r.next < r.failedBelow || ctx.Err() != nil {
			return r.nextOfLeader(ctx, end)
		}
		if err := r.beginRun(ctx); err != nil {
			return nil, err
		}
		r.refusal = nil
		if b := r.nextOfOwn(c, min(end, c.end)); b != nil || r.refusal != nil {
			r.fetcher.cfg.Reads.add(int64(len(b)), false)
			return b, r.refusal
		}
	}
	r.Idle()
	return nil, logio.ErrEnd
}

func (r *nearReader) beginRun(ctx context.Context) error {
	if r.run != nil && r.run.Err() == nil {
		return nil
	}
	if err := r.fetcher.awaitDeletions(ctx, r.route, r.next); err != nil {
		return err
	}
	r.run, r.endRun = context.WithTimeout(r.fetcher.ctx, ownReadTime)
	return nil
}

// nextOfOwn returns nil after a refusal, or if Next must choose again.
func (r *nearReader) nextOfOwn(c ownCopy, end record.Offset) record.Batch {
	closeReader(&r.far)
	if !c.continues(r.copy) { // the buffer may have records that were cut
		closeReader(&r.own)
	}
	isNew := r.own == nil
	var b record.Batch
	var err error
	if isNew {
		r.copy = c
		r.own, err = c.replica.log.Reader(r.run, r.next)
		SetAdmit(r.own, r.admit)
	}
	if err == nil {
		b, err = r.own.Next(r.run, end)
	}
	if r.refusal != nil {
		return nil
	}
	isRead := err == nil || errors.Is(err, logio.ErrEnd) // the log may have a gap up to end
	if isRead && r.fetcher.ownCopy().continues(c) {
		r.next = r.own.Offset()
		return b
	}
	closeReader(&r.own)
	if isNew { // otherwise the cleaner may just have replaced the segment
		c.reportDamage(err)
		_, segmentEnd := c.replica.files.SegmentOf(r.next)
		r.failedBelow = max(min(segmentEnd, c.end), r.next+1)
	}
	return nil
}

func (r *nearReader) nextOfLeader(ctx context.Context, end record.Offset) (_ record.Batch, err error) {
	closeReader(&r.own)
	if r.far == nil {
		r.far, err = r.route.remote.Reader(ctx, r.next)
		if err != nil {
			return nil, err
		}
	}
	b, err := r.far.Next(ctx, end)
	r.next = r.far.Offset()
	r.fetcher.cfg.Reads.add(int64(len(b)), true)
	return b, err
}

func closeReader(r *Reader) {
	if *r != nil {
		(*r).Idle()
		*r = nil
	}
}

// Offset implements Reader.
func (r *nearReader) Offset() record.Offset { return r.next }

// Skip implements Reader. Only the leader's damage is reported.
func (r *nearReader) Skip(ctx context.Context) record.Offset {
	if r.far != nil {
		r.next = r.far.Skip(ctx)
	}
	return r.next
}

// Idle implements Reader.
func (r *nearReader) Idle() {
	if r.far != nil {
		r.far.Idle()
	}
	if r.own != nil {
		r.own.Idle()
	}
	if r.run != nil {
		r.endRun()
		r.run = nil
	}
}
