package budget

// Cache counts memory that only saves repeated work. The caches with bytes divide an eighth of the budget equally. Each may
// exceed its part by half, and together they never have more than a quarter. The lock of its owner guards a Cache. Without
// a budget it has no limit.
type Cache struct {
	Of       *Budget
	bytes    int
	borrowed int // bytes, rounded up to cacheStep
}

// cacheStep is below Step, because thousands of caches may have a few bytes each.
const cacheStep = 4 << 10

func (c *Cache) part() int64 { return c.Of.Max() / 8 / max(c.Of.caches.Load(), 1) }

// IsFull reports whether the cache has its part of the budget.
func (c *Cache) IsFull() bool { return c.bytes > 0 && c.Of != nil && int64(c.bytes) >= c.part() }

// Grow counts more bytes, and reports whether there was room.
func (c *Cache) Grow(bytes int) bool {
	if b, missing := c.Of, c.bytes+bytes-c.borrowed; b != nil && missing > 0 {
		more := (missing + cacheStep - 1) / cacheStep * cacheStep
		if int64(c.bytes) > c.part()/2*3 {
			return false
		}
		if b.cached.Add(int64(more)) > b.Max()/4 || !b.Borrow(more) {
			b.cached.Add(-int64(more))
			return false
		}
		if c.borrowed == 0 {
			b.caches.Add(1)
		}
		c.borrowed += more
	}
	c.bytes += bytes
	return true
}

// Shrink returns bytes that Grow has counted.
func (c *Cache) Shrink(bytes int) {
	c.bytes -= bytes
	unused := (c.borrowed - c.bytes) / cacheStep * cacheStep
	if unused <= 0 {
		return
	}
	c.borrowed -= unused
	if c.borrowed == 0 {
		c.Of.caches.Add(-1)
	}
	c.Of.cached.Add(-int64(unused))
	c.Of.Repay(unused)
}
