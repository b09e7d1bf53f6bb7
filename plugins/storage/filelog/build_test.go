package filelog

import (
	"errors"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
)

func TestSharedSyncGivesLateCallersOneLaterSyncAndItsError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var shared sharedSync
		var callers sync.WaitGroup
		results := make(chan error)
		call := func(want error) {
			callers.Go(func() {
				if err := shared.do(func() error { return <-results }); !errors.Is(err, want) {
					t.Errorf("got %v, want %v", err, want)
				}
			})
			synctest.Wait()
		}
		call(nil)
		for range 5 {
			call(syscall.EIO)
		}
		results <- nil
		results <- syscall.EIO
		callers.Wait()
	})
}
