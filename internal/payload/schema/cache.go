package schema

import (
	"context"
	"errors"
	"math/bits"
	"sync"
	"time"
)

const (
	entryBytes = 32 << 10
	textCopies = 3 // the text of a schema, and the names and defaults that its codec has copied

	missLifetime    = 2 * time.Second // longer than outagePause, so that one failing id does not use every probe
	invalidLifetime = time.Minute
	failuresMax     = 1024 // cached errors

	outagePause    = time.Second            // between a failure and the next probe
	probeWait      = 250 * time.Millisecond // how long a reader waits for a probe
	outageFailures = 5                      // quick failures in a row that count as an outage

	missBurst    = 20
	missInterval = 500 * time.Millisecond
)

var errTooManyMisses = errors.New("not looked up, because many similar ids were just not found in the schema registry")

// cache holds errors apart from schemas, so that unknown ids never evict a schema.
type cache struct {
	mu       sync.RWMutex // guards all fields
	schemas  map[schemaKey]*compiled
	failures map[schemaKey]*compiled
	bytes    int
}

func (c *cache) get(key schemaKey) *compiled {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if s := c.schemas[key]; s != nil {
		return s
	}
	if s := c.failures[key]; s != nil && time.Now().Before(s.expires) {
		return s
	}
	return nil
}

// put evicts random schemas if the cache is full.
func (c *cache) put(s *compiled) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.schemas == nil {
		c.schemas = map[schemaKey]*compiled{}
		c.failures = map[schemaKey]*compiled{}
	}
	if s.err != nil {
		if len(c.failures) >= failuresMax {
			clear(c.failures)
		}
		c.failures[s.key] = s
		return
	}
	if c.schemas[s.key] != nil {
		return
	}
	c.bytes += s.bytes
	for key, old := range c.schemas {
		if c.bytes <= CacheBytesMax {
			break
		}
		c.bytes -= old.bytes
		delete(c.schemas, key)
	}
	c.schemas[s.key] = s
}

// gate is a circuit breaker for lookups, and limits the rate of those that find nothing.
//
// Binary data that begins with a zero byte yields arbitrary ids. They must not starve real ids, so each power of two has
// its own allowance, and there is another allowance for ids that recur.
type gate struct {
	mu        sync.Mutex // guards all fields
	failures  int
	outage    error
	nextProbe time.Time
	misses    [32]allowance
	recurring allowance
	refused   [61]int // recently refused ids, by their remainder
}

// admit reports whether an id may be looked up. If it admits the id with a reason, the lookup is a probe during an outage.
func (g *gate) admit(id int, now time.Time) (admitted bool, reason error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.outage != nil {
		if now.Before(g.nextProbe) {
			return false, g.outage
		}
		g.nextProbe = now.Add(RequestTimeout + outagePause)
		return true, g.outage
	}
	if g.misses[bits.Len(uint(id))].available(now) {
		return true, nil
	}
	slot := &g.refused[id%len(g.refused)]
	if *slot == id && g.recurring.available(now) {
		return true, nil
	}
	*slot = id
	return false, errTooManyMisses
}

func (g *gate) record(id int, err error, start, now time.Time) {
	if errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		return // the caller's context says nothing about the registry
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if errors.Is(err, ErrUnavailable) && !errors.Is(err, errForbidden) { // the login may be allowed to read other schemas
		g.failures++
		if g.failures >= outageFailures || now.Sub(start) > outagePause {
			g.outage = err
		}
		g.nextProbe = now.Add(outagePause)
		return
	}
	g.failures = 0
	g.outage = nil
	if err == nil {
		return
	}
	if class := &g.misses[bits.Len(uint(id))]; class.available(now) {
		class.spend(start, now)
	} else {
		g.recurring.spend(start, now)
	}
}

// An allowance is a token bucket, stored as the time at which it is full again.
type allowance struct{ full time.Time }

func (a *allowance) available(now time.Time) bool {
	return a.full.Sub(now) <= (missBurst-1)*missInterval
}

// spend charges more for a slow lookup, because otherwise the bucket would refill while a reader waits.
func (a *allowance) spend(start, now time.Time) {
	a.full = now.Add(min(max(a.full.Sub(now), 0)+max(missInterval, 10*now.Sub(start)), 2*missBurst*missInterval))
}
