package subjectindex

import (
	"slices"
	"strconv"
	"sync"
)

const (
	// poolBytesMax limits the idle Readers of one index. A Reader that selects most records needs 1 to 3 MB.
	poolBytesMax = 16 << 20
	// poolSweeps is the number of sweeps for which an idle Reader stays, unless the pool is full.
	poolSweeps = 3
)

// readerKey is what a Reader selects.
type readerKey struct {
	patterns string
	latest   *Latest
}

// readerPool keeps idle Readers with what they have found, because monitoring and queues repeat their searches. It is safe
// for concurrent use.
type readerPool struct {
	mu     sync.Mutex
	idle   map[readerKey][]idleReader // no list is empty
	bytes  int                        // sum of the idle Readers
	sweeps int                        // calls of sweep
}

type idleReader struct {
	reader *Reader
	bytes  int
	since  int // readerPool.sweeps when the Reader was released
}

// Borrow works like NewLatestReader, but reuses a released Reader, which needs to search only the new records.
func (x *Index) Borrow(patterns []string, latest *Latest) *Reader {
	key := readerKey{joinPatterns(patterns), latest}
	x.pool.mu.Lock()
	r := x.pool.takeLocked(key)
	x.pool.mu.Unlock()
	if r == nil {
		r = x.NewLatestReader(patterns, latest)
		r.key = key
	}
	return r
}

// joinPatterns returns different texts for different lists, whatever bytes a client has put into a pattern.
func joinPatterns(patterns []string) string {
	var joined []byte
	for _, pattern := range patterns {
		joined = strconv.AppendQuote(joined, pattern)
	}
	return string(joined)
}

// Release returns a result of Borrow, which the caller must not use again. It does nothing for nil.
func (r *Reader) Release() {
	if r == nil {
		return
	}
	p, bytes := &r.index.pool, r.size()
	p.mu.Lock()
	defer p.mu.Unlock()
	for key := range p.idle { // the order is random, so that a cycle of too many searches still finds some Readers
		if p.bytes+bytes <= poolBytesMax {
			break
		}
		p.dropLocked(key, len(p.idle[key]))
	}
	if p.idle == nil {
		p.idle = make(map[readerKey][]idleReader)
	}
	p.idle[r.key] = append(p.idle[r.key], idleReader{r, bytes, p.sweeps})
	p.bytes += bytes
}

// size estimates the memory of a Reader in bytes.
func (r *Reader) size() int {
	bytes := 1024 + 2*len(r.key.patterns) + 80*len(r.filter) + 32*len(r.counts)
	bytes += 4 * (cap(r.recent.numbers) + cap(r.recent.records) + cap(r.found) + cap(r.uploaded.here.records))
	bytes += min(2*r.live.added, int(r.live.end-r.live.base)/8)
	if r.latest != nil && r.latest.found.Load() != nil {
		bytes += 8 * cap(*r.latest.found.Load())
	}
	return bytes
}

// takeLocked removes the Reader that was released last, or returns nil.
func (p *readerPool) takeLocked(key readerKey) *Reader {
	all := p.idle[key]
	if len(all) == 0 {
		return nil
	}
	last := len(all) - 1
	r := all[last].reader
	p.bytes -= all[last].bytes
	p.setLocked(key, slices.Delete(all, last, last+1))
	return r
}

// dropLocked removes the n Readers of a key that were released first.
func (p *readerPool) dropLocked(key readerKey, n int) {
	for _, one := range p.idle[key][:n] {
		p.bytes -= one.bytes
	}
	p.setLocked(key, slices.Delete(p.idle[key], 0, n))
}

func (p *readerPool) setLocked(key readerKey, all []idleReader) {
	if len(all) == 0 {
		delete(p.idle, key)
	} else {
		p.idle[key] = all
	}
}

// sweep drops the Readers that have been idle for long.
func (p *readerPool) sweep() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.sweeps++
	for key, all := range p.idle {
		n := 0
		for n < len(all) && all[n].since < p.sweeps-poolSweeps {
			n++
		}
		p.dropLocked(key, n)
	}
}
