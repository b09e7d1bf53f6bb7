package tier

import (
	"context"
	"sync/atomic"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
)

// readDamage is a failed read of the records [from, next).
type readDamage struct {
	from, next   record.Offset
	piece        pieceKey
	err          error
	isRechecking atomic.Bool
}

// recheck follows each successful read of an object. If the object counts as damaged, it may have been restored, or only
// that part is intact or cached. So recheck repeats the failed read in the background. failureTime limits the downloads.
func (l *Log) recheck(o *manifest.Object) {
	d := l.damage.Load()
	if d == nil || d.from < o.Base || d.from >= o.Next {
		return
	}
	if d.isRechecking.Swap(true) {
		return
	}
	c := l.bucket.cache
	c.tasks.Go(func() {
		defer d.isRechecking.Store(false)
		if l.reread(c.ctx, o, d.from, d.piece) == nil {
			l.damage.CompareAndSwap(d, nil)
		}
	})
}

// reread reads the index or the block for an offset. It avoids Log.await, which would start another recheck.
func (l *Log) reread(ctx context.Context, o *manifest.Object, off record.Offset, failed pieceKey) error {
	if failed.block == indexBlock || failed.block == plainIndexBlock {
		return l.indexPiece(o, indexSpan(o, off), false).await(ctx)
	}
	p := l.trailerPiece(o)
	if err := p.await(ctx); err != nil {
		return err
	}
	block := l.blockPiece(l.placeOf(l.view.Load(), o, p.trailer, off))
	defer l.bucket.cache.release(block)
	return block.await(ctx)
}
