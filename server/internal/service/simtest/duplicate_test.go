package simtest

import (
	"fmt"
	"sync"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

func TestConcurrentPublishersOfOneIDStoreItOnce(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		scenario.RequestLines(t, s.Line(), "TOPIC CREATE orders", "+OK orders")
		const n, publishers = 3000, 4
		all := make([][]uint64, publishers)
		duplicates := make([]int, publishers)
		var wg sync.WaitGroup
		for i := range publishers {
			wg.Go(func() { all[i], duplicates[i] = scenario.PublishIDs(t, s, "orders", 0, n) })
		}
		wg.Wait()
		total := 0
		for i := range all {
			total += duplicates[i]
			if fmt.Sprint(all[i]) != fmt.Sprint(all[0]) {
				t.Errorf("publisher %d got other positions", i)
			}
		}
		if total != n*(publishers-1) {
			t.Errorf("%d duplicates, want %d", total, n*(publishers-1))
		}
	})
}
