package tier

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/budget"
)

func TestCacheDropsFinishedPiecesFirst(t *testing.T) {
	withFixture(t, func(f *fixture) {
		limit := budget.New()
		limit.SetMax(4 * 300)
		c := newCache(limit)
		defer c.close()
		for block := range 4 {
			c.mu.Lock()
			p := c.planLocked(pieceKey{block: block}, 100, 0)
			c.mu.Unlock()
			c.admit(100)
			p.batches = make([]byte, 100)
			c.complete(p)
			c.leave()
			if block == 1 {
				c.finish(p)
			}
		}
		synctest.Wait()
		equal(f, "has the finished piece", c.pieces[pieceKey{block: 1}] != nil, false)
		equal(f, "bytes", c.size(), 300)
		f.wait(wantedTime + idleTime + time.Second)
		equal(f, "bytes of an idle cache", c.size(), 0)
	})
}

func TestBorrowedBlockIsHeldAfterItLeavesCache(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.evictBelow(6)
		n, err := f.log.borrow(f.Context(), 0, 6, 1)
		f.must(err)
		f.wait(time.Minute)
		equal(f, "cached bytes", f.bucket.CachedBytes(), 0)
		equal(f, "holders", n.block.holders, 1)
		n.release()
		equal(f, "holders after the release", n.block.holders, 0)
	})
}
