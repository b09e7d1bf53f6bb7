package runningsum

import (
	"sync"
	"sync/atomic"
	"testing"
)

// counters is a Sum whose members have one number each.
type counters struct {
	Sum[int]
	values   [100]atomic.Int64
	triggers [100]Trigger
	measured atomic.Int64
}

func newCounters() *counters {
	c := new(counters)
	for key := range c.values {
		c.Mark(key)
	}
	return c
}

func (c *counters) add(key int, n int64) {
	c.values[key].Add(n)
	c.triggers[key].Fire()
}

func (c *counters) measure(key int, m Marker) (Counts, bool) {
	c.measured.Add(1)
	c.triggers[key].Arm(m)
	return Counts{c.values[key].Load()}, true
}

func TestTotalMeasuresOnlyMarkedMembers(t *testing.T) {
	c := newCounters()
	for _, step := range []struct {
		name            string
		change          func()
		total, measured int64
	}{
		{"first total", func() { c.add(1, 5) }, 5, 100},
		{"no change", func() {}, 5, 0},
		{"two members change", func() { c.add(1, -1); c.add(2, 3); c.add(2, 3) }, 10, 2},
		{"all are marked", c.MarkAll, 10, 2},
		{"a member is removed", func() { c.Remove(1) }, 6, 0},
		{"counts that do not last", func() {
			c.Mark(2)
			c.Total(func(int, Marker) (Counts, bool) { return Counts{99}, false })
		}, 6, 1},
		{"a change during the measurement", func() {
			c.Mark(2)
			c.Total(func(key int, m Marker) (Counts, bool) {
				defer c.add(key, 1)
				return c.measure(key, m)
			})
		}, 7, 2},
	} {
		c.measured.Store(0)
		step.change()
		if total := c.Total(c.measure)[0]; total != step.total || c.measured.Load() != step.measured {
			t.Errorf("%s: the total is %d after %d measurements, want %d after %d", step.name, total, c.measured.Load(), step.total, step.measured)
		}
	}
}

func TestConcurrentTotalsIncludeAllEarlierChanges(t *testing.T) {
	c := newCounters()
	var finished atomic.Int64
	var tasks sync.WaitGroup
	for range 4 {
		tasks.Go(func() {
			for i := range 1000 {
				c.add(i%3, 1)
				if least, total := finished.Add(1), c.Total(c.measure)[0]; total < least {
					t.Errorf("the total is %d after %d changes", total, least)
				}
			}
		})
	}
	tasks.Wait()
	if total := c.Total(c.measure)[0]; total != finished.Load() {
		t.Errorf("the total is %d, want %d", total, finished.Load())
	}
}
