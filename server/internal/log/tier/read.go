package tier

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/objects"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/stream"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
	"github.com/trunkline-mq/trunkline/server/internal/log/txnstate"
)

// Start returns the start of the whole log. It is 0 until the manifest is loaded: with the start of the local log, groups
// would skip the history.
func (l *Log) Start() record.Offset {
	local := l.files.LogStart()
	switch v := l.view.Load(); {
	case v == nil:
		return 0
	case v.IsNew():
		return local
	default:
		return min(v.Start, local)
	}
}

// CheckStart returns an error while Start may be too low.
func (l *Log) CheckStart() error {
	if l.files.LogStart() == 0 && !l.identity.IsAttached {
		return nil
	}
	_, err := l.loaded()
	return err
}

// coldOffsets are the offsets in the local log that readers get from the bucket.
type coldOffsets struct {
	evicted  atomic.Int64         // local records below it may be gone
	bypassed atomic.Pointer[span] // covers the uploaded records with known local damage; nil: none
	shrunk   atomic.Pointer[span] // the part of it that bypassShrunk has found; nil: none
}

// evictedEnd returns the offset below which local records may be gone.
func (l *Log) evictedEnd() record.Offset {
	return max(l.files.LogStart(), record.Offset(l.cold.evicted.Load()))
}

// coldEnd returns the offset at which a reader from off on gets the local log. It is at most off if that is not cold.
func (l *Log) coldEnd(off record.Offset) record.Offset {
	end := l.evictedEnd()
	if s := l.cold.bypassed.Load(); s != nil && off >= s.base {
		return max(end, s.next)
	}
	return end
}

// IsCold reports whether readers get an offset from the bucket.
func (l *Log) IsCold(off record.Offset) bool { return off < l.coldEnd(off) }

// extendBypassed sends the readers of more offsets to the bucket.
func (l *Log) extendBypassed(s span) {
	for {
		old := l.cold.bypassed.Load()
		if old != nil && old.next > l.evictedEnd() {
			s = span{min(s.base, old.base), max(s.next, old.next)}
		}
		if l.cold.bypassed.CompareAndSwap(old, &s) {
			return
		}
	}
}

// FallsBack reports whether a failed local read at an offset must be repeated in the bucket. Either an eviction has
// overtaken it, or it has met damage in uploaded records.
func (l *Log) FallsBack(off record.Offset, err error) bool {
	if damage, isDamage := errors.AsType[*logio.CorruptError](err); isDamage && !l.IsCold(off) {
		l.bypass(off, damage)
	}
	return l.IsCold(off)
}

// bypass makes damaged records cold if the bucket has them. Readers of an only replica would otherwise skip them.
func (l *Log) bypass(off record.Offset, damage *logio.CorruptError) {
	v := l.view.Load()
	if v == nil || v.conflict != nil || l.identity.IsAttached { // the bucket may have other records
		return
	}
	rest := v.From(damage.Offset)
	if len(rest) == 0 || rest[0].IsHole() {
		return
	}
	l.bucket.opt.Logger.Error("local records are damaged; reading them from object storage", "partition", l.name.Address(), "err", damage)
	l.extendBypassed(span{min(off, rest[0].Base), rest[0].Next})
	l.leader.ReadFailed(damage)
}

// bypassShrunk makes the uploaded segments cold in which log repair has emptied batches. No local read fails there.
func (l *Log) bypassShrunk(m *manifest.Manifest) {
	local := l.local()
	base, next := m.Shrunk(slices.Concat(local.Closed, local.Pending), l.files.GapsBelow())
	if knownBase, knownNext := l.Shrunk(); next > 0 && (base < knownBase || next > knownNext) {
		l.bucket.opt.Logger.Warn("local segments lack uploaded records; reading them from object storage", "partition", l.name.Address(),
			"from", int64(base), "to", int64(next))
		l.extendBypassed(span{base, next})
		l.cold.shrunk.Store(&span{base, next})
	}
}

// Shrunk returns the offsets [base, next) that are cold because of log repair. They may be evicted by now.
func (l *Log) Shrunk() (base, next record.Offset) {
	if s := l.cold.shrunk.Load(); s != nil {
		return s.base, s.next
	}
	return 0, 0
}

var errHole = fmt.Errorf("%w: the manifest lists none; a disk has lost the records before their upload, or object storage afterwards", objects.ErrMissing)

// unavailable returns the error for a cold read that may succeed later.
func (l *Log) unavailable(err error) error {
	return errcode.Wrap(errcode.StorageUnavailable, err, fmt.Sprintf("the old records of %s cannot be read now: %v", l.name.Address(), err),
		"try again; trunkline doctor shows the state of object storage")
}

// unreadable returns the error for a failed read of an object.
func (l *Log) unreadable(o *manifest.Object, err error) error {
	if !isDamage(err) {
		return l.unavailable(err)
	}
	what := fmt.Sprintf("offsets %d to %d of %s cannot be read from %s in object storage: %v", o.Base, o.Next-1, l.name.Address(), l.folder.Key(o.Name), err)
	return errcode.Wrap(errcode.StorageUnavailable, err, what, fmt.Sprintf("restore the object, or read from offset %d", o.Next))
}

// await waits for a piece of an object, which a reader needs for an offset.
func (l *Log) await(ctx context.Context, p *piece, o *manifest.Object, off record.Offset) error {
	err := p.await(ctx)
	if err == nil {
		l.recheck(o)
		return nil
	}
	if off < l.Start() {
		return l.outOfRange(off)
	}
	err = l.unreadable(o, err)
	if isDamage(err) && l.damage.Swap(&readDamage{from: off, next: o.Next, piece: p.key, err: err}) == nil {
		l.bucket.opt.Logger.Error("records in object storage cannot be read", "partition", l.name.Address(), "err", err)
	}
	return err
}

func (l *Log) outOfRange(off record.Offset) error {
	return fmt.Errorf("read %s@%d, the log starts at %d: %w", l.name, off, l.Start(), storage.ErrOffsetOutOfRange)
}

// objectAt returns the object with a cold offset.
func (l *Log) objectAt(off record.Offset) (*view, *manifest.Object, error) {
	v, err := l.loaded()
	if err != nil {
		return nil, nil, err
	}
	rest := v.From(off)
	switch {
	case off < l.Start():
		return nil, nil, l.outOfRange(off)
	case len(rest) == 0 || off < rest[0].Base:
		return nil, nil, l.unavailable(fmt.Errorf("the manifest does not list offset %d", off))
	case rest[0].IsHole():
		return nil, nil, l.unreadable(&rest[0], errHole)
	}
	return v, &rest[0], nil
}

// locate returns the block with a cold offset.
func (l *Log) locate(ctx context.Context, off record.Offset) (*view, place, error) {
	v, o, err := l.objectAt(off)
	if err != nil {
		return nil, place{}, err
	}
	p := l.trailerPiece(o)
	if err := l.await(ctx, p, o, off); err != nil {
		return nil, place{}, err
	}
	return v, l.placeOf(v, o, p.trailer, off), nil
}

// Prefetch starts the next download that a read at a cold offset needs. It reports whether the read would wait for it. Then
// Leader.Wake follows when the download ends.
func (l *Log) Prefetch(off record.Offset) (isPending bool) {
	v, o, err := l.objectAt(off)
	if err != nil {
		return false
	}
	p := l.trailerPiece(o)
	if p.isPending() {
		return true
	}
	if !p.isDone() || p.err != nil {
		return false
	}
	block := l.blockPiece(l.placeOf(v, o, p.trailer, off))
	defer l.bucket.cache.release(block)
	return block.isPending()
}

// loan has batches in the memory of a block. They must not be changed, and are valid until release.
type loan struct {
	batches []byte
	trailer *manifest.Trailer
	cache   *cache
	block   *piece
}

func (n loan) release() { n.cache.release(n.block) }

// borrow returns batches of one block, as logdir.Log.Extent does.
func (l *Log) borrow(ctx context.Context, off, end record.Offset, limit int64) (loan, error) {
	v, at, err := l.locate(ctx, off)
	if err != nil {
		return loan{}, err
	}
	p := l.blockPiece(at)
	if err := l.await(ctx, p, at.object, off); err != nil {
		l.bucket.cache.release(p)
		return loan{}, err
	}
	next := at.trailer.Blocks[at.key.block].Next
	rest := record.Batch(p.batches)
	for rest.NextOffset() <= off {
		rest = rest[rest.Size():]
	}
	size := rest.Size()
	for size < len(rest) && rest[size:].BaseOffset() < end && int64(size+rest[size:].Size()) <= limit {
		size += rest[size:].Size()
	}
	if size == len(rest) {
		l.bucket.cache.finish(p)
		if ReadsAhead(ctx) {
			l.readAhead(v, next, p.ahead)
		}
	}
	return loan{rest[:size:size], at.trailer, l.bucket.cache, p}, nil
}

// appendCommitted appends batches, of which the aborted ones lose their records.
func appendCommitted(dst, batches []byte, t *manifest.Trailer) []byte {
	if len(t.Aborted) == 0 {
		return append(dst, batches...)
	}
	for rest := record.Batch(batches); len(rest) > 0; rest = rest[rest.Size():] {
		if b := rest[:rest.Size()]; t.IsAborted(b) {
			dst = b.AppendEmpty(dst)
		} else {
			dst = append(dst, b...)
		}
	}
	return dst
}

// Extent works like logdir.Log.Extent for a cold offset. Aborted batches are empty unless withAborted is true.
func (l *Log) Extent(ctx context.Context, in stream.Bounds, withAborted bool) (*stream.Extent, error) {
	if in.Offset >= in.End {
		return nil, logio.ErrEnd
	}
	n, err := l.borrow(ctx, in.Offset, in.End, in.Limit)
	switch {
	case err != nil:
		return nil, err
	case !withAborted && len(n.trailer.Aborted) > 0:
		defer n.release()
		return stream.ExtentOf(appendCommitted(make([]byte, 0, len(n.batches)), n.batches, n.trailer)), nil
	case len(n.batches) < cap(n.block.batches)/2: // a slow client would keep the whole block in memory
		defer n.release()
		return stream.ExtentOf(slices.Clone(n.batches)), nil
	}
	return stream.BorrowedExtent(n.batches, n.release), nil
}

// AbortedIn returns the aborted transactions that overlap [from, end), where from is cold. It returns logio.ErrMoved if
// these offsets are in several objects, which those of an Extent never are.
func (l *Log) AbortedIn(ctx context.Context, from, end record.Offset) ([]txnstate.Aborted, error) {
	_, at, err := l.locate(ctx, from)
	switch {
	case err != nil:
		return nil, err
	case end > at.object.Next:
		return nil, logio.ErrMoved
	}
	return manifest.Overlapping(at.trailer.Aborted, from, end), nil
}

// HiddenAt returns the offsets without a record for readers, in the object with an offset.
func (l *Log) HiddenAt(ctx context.Context, off record.Offset) (txnstate.Ranges, error) {
	_, at, err := l.locate(ctx, off)
	if err != nil {
		return nil, err
	}
	return at.trailer.Hidden, nil
}

// FirstSince works like logdir.Log.FirstSince. After an error it returns an earlier offset, at which a reader gets the error.
func (l *Log) FirstSince(ctx context.Context, ms int64) record.Offset {
	local := l.files.FirstSince(ctx, ms) // first, because an eviction can overtake it
	coldEnd := l.evictedEnd()
	start := l.Start()
	if start >= coldEnd {
		return local
	}
	v, err := l.loaded()
	if err != nil {
		return start
	}
	i := slices.IndexFunc(v.Objects, func(o manifest.Object) bool { return o.MaxTimestamp >= ms })
	switch {
	case i < 0 && v.End < coldEnd: // the manifest lacks evicted records
		return v.End
	case i < 0 || v.Objects[i].Base >= coldEnd:
		return local
	}
	found := max(v.Objects[i].Base, start)
	_, at, err := l.locate(ctx, found)
	if err != nil {
		return found
	}
	for _, b := range at.trailer.Blocks {
		if b.MaxTimestamp >= ms {
			break
		}
		found = max(found, b.Next)
	}
	return found
}

// Epochs works like logdir.Log.Epochs. Until the manifest is loaded, it has only the local ones.
func (l *Log) Epochs(ctx context.Context) (all []storage.EpochStart, _ error) {
	local, err := l.files.Epochs(ctx)
	v := l.view.Load()
	if err != nil || v == nil {
		return local, err
	}
	start := l.Start()
	coldEnd := l.files.LogStart()
	uploaded := v.Epochs
	if l.identity.IsAttached {
		uploaded = []manifest.EpochStart{{}}
	}
	for _, e := range uploaded {
		if first := max(e.Start, start); first < coldEnd {
			all = append(all, storage.EpochStart{Epoch: e.Epoch, Start: first})
		}
	}
	for _, e := range local {
		if len(all) == 0 || e.Epoch > all[len(all)-1].Epoch {
			all = append(all, e)
		}
	}
	return all, nil
}
