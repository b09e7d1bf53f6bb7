package metacopy

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestSharedReadsReturnNoEarlierResultAndNoForeignFailure(t *testing.T) {
	for name, row := range map[string]struct {
		takes   time.Duration // the second read
		failure error
		want    []int32 // the read whose result each caller gets
	}{
		"success": {0, nil, []int32{1, 2, 2}},
		"failure": {0, context.Canceled, []int32{1, 2, 3}},
		"hang":    {time.Hour, nil, []int32{1, 2, 3}},
	} {
		synctest.Test(t, func(t *testing.T) {
			var shared sharedReads[int32]
			var reads atomic.Int32
			read := func(context.Context, string) (int32, error) {
				n := reads.Add(1)
				if n == 2 {
					<-time.After(row.takes)
					return n, row.failure
				}
				<-time.After(time.Millisecond)
				return n, nil
			}
			got := make([]int32, len(row.want))
			var callers sync.WaitGroup
			for i := range got {
				callers.Go(func() { got[i], _ = shared.do(t.Context(), "key", read) })
				synctest.Wait()
			}
			callers.Wait()
			if !slices.Equal(got, row.want) || len(shared.newest) > 0 {
				t.Errorf("%s: got %v, want %v; %d reads remain", name, got, row.want, len(shared.newest))
			}
		})
	}
}
