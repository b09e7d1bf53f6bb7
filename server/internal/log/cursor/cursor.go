// Package cursor reads one partition record by record, from any position up to the read bound. GET and
// subscriptions use it.
//
// It decompresses batches in a stream, within limits. The partition's log has already checked them. Damage is returned
// as a logio.CorruptError, which the caller reports and then passes with Skip. Only one goroutine may use a Cursor;
// the package starts none.
package cursor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"sort"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/record/codec"
	"github.com/trunkline-mq/trunkline/server/internal/budget"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
)

// Filter selects the records that a cursor returns.
type Filter interface {
	// Next returns the first selected record at or after from and below the high watermark, and false if there is none.
	Next(ctx context.Context, from record.Offset) (record.Offset, bool, error)
	// Missing reports that the log does not have the record off, which Next has returned.
	Missing(ctx context.Context, off record.Offset)
	// Newest returns the nth last selected record, or the oldest one if there are fewer. It returns the high watermark
	// if there is none.
	Newest(ctx context.Context, n int64) (record.Offset, error)
}

// Cursor walks one partition.
type Cursor struct {
	part        *commitlog.Partition
	reader      commitlog.Reader // nil before the first read, and after the log was re-opened
	next        record.Offset
	truncations uint64 // of the partition, when the cursor last looked
	batch       codec.Reader
	in          bool   // batch has unread records
	filter      Filter // nil: all records are selected
	all         bool   // removed records are returned, too
	whole       bool   // no record of batch can be removed
	learns      bool   // the next batch is read for one record, so commitlog.Fetcher.Peek may find its others
	meter       *meter // nil: its memory is not counted
}

// New returns a cursor whose first record is the one at offset next, or the first one after it.
func New(p *commitlog.Partition, next record.Offset) Cursor {
	return Cursor{part: p, next: next, truncations: p.Truncations()}
}

// WithRemoved works like New, but the cursor also returns the removed records that the log still has.
func WithRemoved(p *commitlog.Partition, next record.Offset) Cursor {
	c := New(p, next)
	c.all = true
	return c
}

// Select makes the cursor skip all records that f does not select; nil selects all. Call it before the first read.
func (c *Cursor) Select(f Filter) { c.filter = f }

// SeekNewest moves a cursor with a filter to the nth last selected record. It does not move other cursors.
func (c *Cursor) SeekNewest(ctx context.Context, n int64) *errcode.Error {
	if c.filter == nil {
		return nil
	}
	off, err := c.filter.Newest(ctx, n)
	if err != nil {
		return ReadFailed(c.part, err)
	}
	c.next = off
	return nil
}

// SeekNewestBelow is SeekNewest as it was when the partition ended at end. The cursor returns all later records too.
func (c *Cursor) SeekNewestBelow(ctx context.Context, n int64, end record.Offset) *errcode.Error {
	if c.filter == nil {
		return nil
	}
	bound := c.part.ReadBound()
	for from := end; from < bound && n < int64(bound); n++ {
		off, ok, err := c.filter.Next(ctx, from)
		if err != nil {
			return ReadFailed(c.part, err)
		}
		if !ok {
			break
		}
		from = off + 1
	}
	fault := c.SeekNewest(ctx, n)
	c.next = min(c.next, end) // more records may have arrived
	return fault
}

// Partition returns the cursor's partition.
func (c *Cursor) Partition() *commitlog.Partition { return c.part }

// Offset returns the offset at which the next read starts.
func (c *Cursor) Offset() record.Offset { return c.next }

// IsBehind reports whether Record has records to read or a truncation to handle.
func (c *Cursor) IsBehind() bool {
	return c.next < c.part.ReadBound() || c.part.IsAfterEnd(c.next) || c.part.Truncations() != c.truncations
}

// Record returns the next selected record below the offset end, and false if there is none yet. end must not be above
// the read bound. The record aliases the cursor's buffer until the next call. If the log was truncated below the
// cursor's position, Record returns a *commitlog.TruncatedError once and continues at the end of the log.
func (c *Cursor) Record(ctx context.Context, end record.Offset, r *record.Record) (record.Offset, bool, error) {
	if n := c.part.Truncations(); n != c.truncations {
		if err := c.handleTruncation(n); err != nil {
			return 0, false, err
		}
		end = min(end, c.part.ReadBound())
	}
	if c.filter != nil {
		return c.selected(ctx, end, r)
	}
	return c.read(ctx, end, r)
}

// Buffered returns the next record like Record, but only if that needs neither I/O nor a decompression.
func (c *Cursor) Buffered(end record.Offset, r *record.Record) (record.Offset, bool) {
	if !c.in || c.batch.Packed() || c.filter != nil || c.next >= end || c.part.Truncations() != c.truncations {
		return 0, false
	}
	return c.inBatch(end, r)
}

// IsInBatch reports whether the current batch covers the next offset.
func (c *Cursor) IsInBatch() bool { return c.in && c.next < c.reader.Offset() }

// inBatch returns the next record of the current batch, and false if it has no more below end.
func (c *Cursor) inBatch(end record.Offset, r *record.Record) (record.Offset, bool) {
	for {
		off, ok := c.batch.Next(r)
		switch {
		case !ok || off >= end:
			return off, false
		case off >= c.next:
			c.next = off + 1
			if c.all || c.whole && !c.part.HasRemovals() || !c.part.Removed().Has(off) {
				return off, true
			}
		}
	}
}

// seekRecords is the number of records that are read and skipped rather than searching the next one in the log.
const seekRecords = 100

// selected returns the next selected record below end.
func (c *Cursor) selected(ctx context.Context, end record.Offset, r *record.Record) (record.Offset, bool, error) {
	for {
		next, ok, err := c.filter.Next(ctx, c.next)
		if err != nil {
			return 0, false, err
		}
		end = min(end, c.part.ReadBound())
		if !ok || next >= end {
			c.idle()
			c.next = max(c.next, end)
			return 0, false, nil
		}
		if live := c.part.Removed().Next(next); live > next {
			c.next = min(live, end)
			continue
		}
		if next > c.next+seekRecords && c.peek(next, r) {
			return next, true, nil
		}
		c.jump(next)
		off, ok, err := c.read(ctx, end, r)
		if err != nil || ok && off == next {
			return off, ok, err
		}
		if !c.part.Removed().Has(next) {
			c.filter.Missing(ctx, next)
		}
		c.Release()
		c.next = next + 1
	}
}

// Only is Record for a caller that wants only the record at the cursor's offset. It returns false if there is none.
func (c *Cursor) Only(ctx context.Context, r *record.Record) (bool, error) {
	want := c.next
	if c.peek(want, r) {
		return true, nil
	}
	off, ok, err := c.Record(ctx, c.part.ReadBound(), r)
	return ok && off == want, err
}

// peek moves past a record and returns it, if that is possible without reading its batch.
func (c *Cursor) peek(off record.Offset, r *record.Record) bool {
	found := c.part.Fetcher().Peek(off)
	c.learns = found == nil
	if found == nil {
		return false
	}
	c.Release()
	c.next = off + 1
	*r = *found
	return true
}

// jump moves forward to next.
func (c *Cursor) jump(next record.Offset) {
	if c.reader != nil && next > c.reader.Offset() && (next > c.reader.Offset()+seekRecords || c.reader.Offset() < c.part.Log().LogStart()) {
		c.Release() // the records in between are many, or were deleted
	}
	c.next = next
}

// idle releases the cursor's buffers, but not its place in the log.
func (c *Cursor) idle() {
	if c.reader != nil {
		c.reader.Idle()
	}
	c.batch.Close()
	c.in = false
	if c.meter != nil && c.meter.isOwn {
		c.meter.memory.Release()
	}
}

// read returns the next record below end.
func (c *Cursor) read(ctx context.Context, end record.Offset, r *record.Record) (record.Offset, bool, error) {
	for {
		off, ok, err := c.readReserved(ctx, end, r)
		if err == nil || !errors.Is(err, errShort) {
			return off, ok, err
		}
		if err := c.awaitMemory(ctx, r); err != nil {
			return 0, false, err
		}
	}
}

// readReserved is read without a wait for memory.
func (c *Cursor) readReserved(ctx context.Context, end record.Offset, r *record.Record) (record.Offset, bool, error) {
	for {
		if c.in {
			off, ok := c.inBatch(end, r)
			if ok {
				return off, true, nil
			}
			if off >= end {
				return 0, false, nil
			}
			c.in = false
			if err := c.batch.Err(); err != nil {
				return 0, false, &logio.CorruptError{Partition: c.part.Name, Offset: c.next, Err: err}
			}
			c.next = max(c.next, c.reader.Offset())
			c.takeTurns()
		}
		if !c.all {
			end = c.skipRemoved(end)
		}
		if c.next >= end {
			c.idle()
			return 0, false, c.moveBack(c.part.HighWatermark()) // the log may have been truncated just before New
		}
		if err := c.fetch(ctx, end); err != nil {
			return 0, false, err
		}
	}
}

// skipRemoved moves to the next record below end that is not removed. It returns end, or a stable offset below it.
func (c *Cursor) skipRemoved(end record.Offset) record.Offset {
	transactions := c.part.UsesTransactions()
	if transactions {
		end = min(end, c.part.ReadBound()) // a truncation may have removed a marker
	}
	switch live := min(c.part.Removed().Next(c.next), end); {
	case live <= c.next:
	case transactions && !c.part.HasRemovals() && c.next < c.part.Log().LogStart():
		c.Release() // the next read reports the deleted records
	default:
		c.jump(live)
	}
	return end
}

// handleTruncation handles truncations of the log since the last call. Earlier buffers become invalid.
func (c *Cursor) handleTruncation(n uint64) error {
	end, _ := c.part.TruncatedSince(c.truncations)
	c.truncations = n
	c.Release()
	return c.moveBack(end)
}

// moveBack moves a cursor from beyond the end of the log to its end and returns a TruncatedError.
func (c *Cursor) moveBack(end record.Offset) error {
	if c.next <= end {
		return nil
	}
	err := &commitlog.TruncatedError{Partition: c.part.Name, End: end, Stood: c.next}
	c.next = end
	return err
}

func (c *Cursor) fetch(ctx context.Context, end record.Offset) error {
	if c.reader == nil {
		if c.part.IsTiered() { // only a second read shows that the cursor does not jump or end
			ctx = tier.WithoutReadAhead(ctx)
		}
		r, err := c.part.Records(ctx, c.next)
		if errors.Is(err, logio.ErrMoved) {
			return nil
		}
		if err != nil {
			return err
		}
		c.reader = r
		if c.all {
			commitlog.KeepAborted(r)
		}
		if c.meter != nil {
			commitlog.SetAdmit(r, c.meter.admitBuffer)
		}
		if c.part.UsesTransactions() && !c.all && end > c.part.ReadBound() { // it has fallen while Records waited
			return nil
		}
	}
	b, err := c.reader.Next(ctx, end)
	switch {
	case errors.Is(err, logio.ErrMoved):
		c.reader = nil
		return nil
	case err != nil:
		return err
	}
	if b.Control() { // Kafka's markers are no records
		c.next = max(c.next, b.NextOffset())
		return nil
	}
	c.whole = c.part.UsesTransactions() // a transaction hides only whole batches, unlike a stream
	if c.whole && !c.all && c.part.Removed().Has(b.LastOffset()) && !c.part.HasRemovals() {
		if c.next >= c.part.Log().LogStart() { // otherwise skipRemoved has the deletion reported
			c.next = max(c.next, b.NextOffset())
		}
		return nil
	}
	if c.meter != nil {
		if err := c.meter.admitBatch(b); err != nil {
			return err
		}
		c.batch.SetAdmit(c.meter.admitRecord)
	}
	if c.learns {
		c.learns = false
		c.part.Fetcher().Learn(c.reader, b)
	}
	c.batch.Reset(b, int(codec.BatchLimit(len(b)))) // message.bytes bounds a batch as it is sent, and may have changed since
	c.in = true
	return nil
}

// Release releases the cursor's buffers until the next read. Data that Record has returned becomes invalid.
func (c *Cursor) Release() {
	c.idle()
	c.reader = nil
}

// Advance moves forward to off, because the records before it are gone.
func (c *Cursor) Advance(off record.Offset) {
	if off > c.next {
		c.Release()
		c.next = off
	}
}

// Rewind moves back to off, so that the records from there on are returned again.
func (c *Cursor) Rewind(off record.Offset) {
	c.Release()
	c.next = min(c.next, off)
}

// Skip continues behind damaged data.
func (c *Cursor) Skip(ctx context.Context) {
	c.in = false
	if c.reader != nil {
		c.next = max(c.next, c.reader.Skip(ctx))
	}
}

// AnyStart is the position earliest for a caller that then advances the cursor. It may be before the start of a tiered
// log, so it needs no bucket.
var AnyStart = address.Position{Kind: address.Earliest, N: -1}

// Seek resolves a position in a partition; none is the default position.
func Seek(ctx context.Context, p *commitlog.Partition, pos address.Position, none address.PositionKind, nowMS int64) (record.Offset, *errcode.Error) {
	if pos.Kind == address.None {
		pos.Kind = none
	}
	if err := p.Refresh(ctx); err != nil {
		return 0, err
	}
	return SeekBelow(ctx, p, pos, p.ReadBound(), nowMS)
}

// SeekBelow resolves a position as it was when the partition ended at end.
func SeekBelow(ctx context.Context, p *commitlog.Partition, pos address.Position, end record.Offset, nowMS int64) (record.Offset, *errcode.Error) {
	stats, startErr := withKnownStart(p, func() logio.Stats { return p.Log().Stats() })
	if stats.Down != nil {
		return 0, errcode.Wrap(errcode.StorageUnavailable, stats.Down, fmt.Sprintf("%s cannot be read now", p.Address()), "try again")
	}
	switch pos.Kind {
	case address.Earliest:
		if startErr != nil && pos != AnyStart {
			return 0, ReadFailed(p, startErr)
		}
		if p.UsesTransactions() && !p.HasRemovals() { // hidden offsets are not deleted, and Kafka's clients read them
			return stats.LogStart, nil
		}
		return max(stats.LogStart, min(p.Removed().Next(stats.LogStart), end)), nil
	case address.Latest:
		return end, nil
	case address.LastN:
		return seekLast(ctx, p, stats.LogStart, max(stats.LogStart, end), pos.N)
	case address.Offset:
		if p.UsesTransactions() { // a reader can wait at a record that an open transaction delays
			end = p.HighWatermark()
		}
		if off := record.Offset(pos.N); off >= stats.LogStart && off <= end {
			return off, nil
		}
		return 0, pos.OutOfRange(p.Address(), stats.LogStart, end)
	case address.Ago:
		return seekTime(ctx, p, nowMS-pos.Ago.Milliseconds(), end)
	default:
		return seekTime(ctx, p, pos.N, end)
	}
}

// withKnownStart returns a result that depends on the start of the log, and an error if that may have been too low. It
// checks twice, because the manifest can arrive in between, and so can a leader that lacks it.
func withKnownStart[T any](p *commitlog.Partition, look func() T) (T, error) {
	before := p.Tiering().CheckStart()
	result := look()
	return result, cmp.Or(before, p.Tiering().CheckStart())
}

// seekTime returns the offset of FirstSince, or end. It also searches the records that an open transaction delays,
// because a reader at end would get them later, whatever their time.
func seekTime(ctx context.Context, p *commitlog.Partition, ms int64, end record.Offset) (record.Offset, *errcode.Error) {
	off, _, err := FirstSince(ctx, p, ms, end)
	if committed := p.HighWatermark(); err == nil && off < 0 && p.UsesTransactions() && committed > end {
		off, _, err = firstSince(ctx, WithRemoved(p, end), ms, committed)
		end = committed
	}
	if err == nil && off < 0 {
		return end, nil
	}
	return max(off, 0), err
}

// FirstSince returns the offset and the time of the first record below end that is not older than ms, or twice -1. An
// index returns an offset near it, and the records from there are read.
func FirstSince(ctx context.Context, p *commitlog.Partition, ms int64, end record.Offset) (record.Offset, int64, *errcode.Error) {
	return firstSince(ctx, New(p, 0), ms, end)
}

// FirstStoredSince is FirstSince with the aborted and undecided records.
func FirstStoredSince(ctx context.Context, p *commitlog.Partition, ms int64, end record.Offset) (record.Offset, int64, *errcode.Error) {
	return firstSince(ctx, WithRemoved(p, 0), ms, end)
}

// TimeBound returns a timestamp that no record below end exceeds. It uses only the index of the log, so the record with that
// timestamp may be removed or aborted, or lie after end.
func TimeBound(ctx context.Context, p *commitlog.Partition, end record.Offset) (ms int64) {
	if p.IsTiered() { // each step could wait for the object storage, and the index reports no errors
		return math.MaxInt64
	}
	log := p.Log()
	return int64(sort.Search(math.MaxInt64, func(ms int) bool { return log.FirstSince(ctx, int64(ms)+1) >= end }))
}

// firstSince searches from the offset of an unused cursor on.
func firstSince(ctx context.Context, cur Cursor, ms int64, end record.Offset) (record.Offset, int64, *errcode.Error) {
	p := cur.part
	ctx, noteFailure := tier.BeginSearch(ctx)
	near, err := withKnownStart(p, func() record.Offset { return p.Log().FirstSince(ctx, ms) })
	if err != nil {
		return -1, -1, ReadFailed(p, err)
	}
	cur.next = max(cur.next, near)
	cur.Meter()
	defer cur.Release()
	var r record.Record
	for {
		off, ok, err := cur.Record(ctx, end, &r)
		var damage *logio.CorruptError
		switch {
		case errors.As(err, &damage):
			cur.Skip(ctx)
		case err != nil:
			noteFailure()
			return -1, -1, ReadFailed(p, err)
		case !ok:
			return -1, -1, nil
		case r.Timestamp >= ms:
			return off, r.Timestamp, nil
		}
	}
}

// ReadFailed returns the protocol error for a failed read.
func ReadFailed(p *commitlog.Partition, err error) *errcode.Error {
	var damage *logio.CorruptError
	var truncated *commitlog.TruncatedError
	switch {
	case err == budget.ErrFull:
		return budget.ErrFull
	case errors.As(err, &truncated):
		end := address.AppendAddress(nil, p.Name.Topic, p.Name.ID, truncated.End)
		return errcode.Wrap(errcode.OffsetOutOfRange, err,
			fmt.Sprintf("%s ends there since its disk failed; offsets %d to %d were not synced and are gone", end, truncated.End, truncated.Stood-1),
			fmt.Sprintf("continue at %s", end))
	case errors.As(err, &damage):
		return errcode.Wrap(errcode.Corrupt, err,
			fmt.Sprintf("%s is damaged", address.AppendAddress(nil, p.Name.Topic, p.Name.ID, damage.Offset)),
			"read from a later offset")
	case errors.Is(err, storage.ErrOffsetOutOfRange):
		return errcode.Wrap(errcode.OffsetOutOfRange, err, fmt.Sprintf("%s does not hold that offset", p.Address()), "read from @earliest or @latest")
	case p.IsTiered() && errors.Is(err, errcode.Of(errcode.StorageUnavailable)): // it names the cause
		return errcode.From(err, errcode.StorageUnavailable)
	}
	return errcode.Wrap(errcode.StorageUnavailable, err, fmt.Sprintf("%s cannot be read now", p.Address()), "try again")
}
