package kafka

import (
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
)

func TestInParallelMakesEachCallOnceWithinItsLimit(t *testing.T) {
	const limit = 3
	for _, n := range []int{0, 1, limit, 10} {
		synctest.Test(t, func(t *testing.T) {
			var begun atomic.Int64
			calls := make([]int, n)
			release := make(chan struct{})
			go func() {
				synctest.Wait()
				if got := int(begun.Load()); got != min(n, limit) {
					t.Errorf("%d of %d calls wait together", got, n)
				}
				close(release)
			}()
			inParallel(n, limit, func(i int) {
				begun.Add(1)
				<-release
				calls[i]++
			})
			<-release
			if !slices.Equal(calls, slices.Repeat([]int{1}, n)) {
				t.Errorf("the calls are %v", calls)
			}
		})
	}
}
