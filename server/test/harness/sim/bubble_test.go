package sim

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestStalledByNamesTheGoroutineThatStopsTheClock(t *testing.T) {
	var lock sync.Mutex
	lock.Lock()
	var watchdog sync.WaitGroup
	defer watchdog.Wait()
	watchdog.Go(func() {
		defer lock.Unlock()
		err := testcluster.Retry(func() error {
			if waiters := stalledBy(allStacks()); !strings.Contains(waiters, "bubble_test.go") {
				return fmt.Errorf("the waiters are %q", waiters)
			}
			return nil
		})
		if err != nil {
			t.Error(err)
		}
	})
	synctest.Test(t, func(t *testing.T) {
		if waiters := stalledBy(allStacks()); waiters != "" {
			t.Errorf("a bubble that runs is stalled by %s", waiters)
		}
		lock.Lock()
	})
}
