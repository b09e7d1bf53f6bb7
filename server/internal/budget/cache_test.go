package budget

import "testing"

func TestCachesStayWithinAQuarterAndReturnAllBytes(t *testing.T) {
	b := New()
	b.SetMax(8 << 20)
	all := []*Cache{{Of: b}, {Of: b}, {Of: b}}
	for _, c := range all {
		for c.Grow(1000) {
		}
	}
	if used := b.used.Load(); used != 2<<20 || !all[0].IsFull() || all[1].bytes == 0 {
		t.Errorf("%d bytes are used, of which the first two caches have %d and %d", used, all[0].bytes, all[1].bytes)
	}
	for _, c := range all {
		c.Shrink(c.bytes)
	}
	if b.used.Load() != 0 || b.cached.Load() != 0 || b.caches.Load() != 0 {
		t.Errorf("%d bytes and %d caches remain", b.used.Load(), b.caches.Load())
	}
}
