package budget

import (
	"context"
	"slices"
	"time"
)

// poolID names a part of the budget for reservations. Each has its own queue, so that a large or slow reader does not
// delay the usual ones.
type poolID int

const (
	usualReads poolID = iota
	largeReads
	usualRequests
	largeRequests
	slowClients
	idleReaders
	poolCount
)

// poolLimits has two limits for each pool, in eighths of the budget: for the pool itself, and for the sum of all pools
// and shares.
var poolLimits = [poolCount]struct{ own, total int64 }{
	usualReads:    {2, 8},
	largeReads:    {4, 6},
	usualRequests: {4, 7},
	largeRequests: {4, 6},
	slowClients:   {4, 6},
	idleReaders:   {1, 4},
}

const (
	// largePart is the part of the budget from which a reservation is large.
	largePart = 16
	// standstill is how long a pool without reservations waits for the others and the shares. Then it admits one waiter,
	// because idle connections may never free their bytes.
	standstill = 5 * time.Second
)

type pool struct {
	reserved int64
	queue    []*waiter // oldest first; each is a goroutine of a connection, request or group
	granted  time.Time // of the last waiter
}

type waiter struct {
	bytes int64
	since time.Time
	done  chan struct{} // closed when the bytes are reserved
}

// clamp lets a reservation beyond its pool take all of it.
func (b *Budget) clamp(id poolID, bytes int) int64 {
	return min(int64(bytes), b.max.Load()/8*poolLimits[id].own)
}

func (b *Budget) fitsLocked(id poolID, bytes int64) bool {
	total := b.used.Load() + bytes
	for i := range b.pools {
		total += b.pools[i].reserved
	}
	eighth, limits := b.max.Load()/8, poolLimits[id]
	return b.pools[id].reserved+bytes <= limits.own*eighth && total <= limits.total*eighth
}

// wake admits the waiters that fit now.
func (b *Budget) wake() {
	if b.waiters.Load() > 0 {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.grantLocked()
	}
}

func (b *Budget) grantLocked() {
	for id := range poolCount {
		for p := &b.pools[id]; len(p.queue) > 0; {
			w := p.queue[0]
			isStuck := p.reserved == 0 && min(time.Since(w.since), time.Since(p.granted)) >= standstill
			if !isStuck && !b.fitsLocked(id, w.bytes) {
				break
			}
			p.reserved += w.bytes
			p.granted = time.Now()
			p.queue = p.queue[1:]
			b.waiters.Add(-1)
			close(w.done)
		}
	}
}

// await reserves bytes, and reports whether it has done so before the end of ctx.
func (b *Budget) await(ctx context.Context, id poolID, bytes int64) bool {
	w := &waiter{bytes: bytes, since: time.Now(), done: make(chan struct{})}
	b.mu.Lock()
	b.pools[id].queue = append(b.pools[id].queue, w)
	b.waiters.Add(1)
	b.mu.Unlock()
	for {
		b.wake()
		select {
		case <-w.done:
			return true
		case <-ctx.Done():
			return !b.withdraw(id, w)
		case <-time.After(time.Second): // for standstill
		}
	}
}

// withdraw removes a waiter. It returns false if that has its bytes already.
func (b *Budget) withdraw(id poolID, w *waiter) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	p := &b.pools[id]
	i := slices.Index(p.queue, w)
	if i < 0 {
		return false
	}
	p.queue = slices.Delete(p.queue, i, i+1)
	b.waiters.Add(-1)
	b.grantLocked()
	return true
}
