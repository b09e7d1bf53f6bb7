package iolock

import (
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestFakeTimePassesWhileALockIsAwaited(t *testing.T) {
	var m RWMutex
	type side struct{ lock, unlock func() }
	writer, reader := side{m.Lock, m.Unlock}, side{m.RLock, m.RUnlock}
	for name, c := range map[string]struct {
		first, second side
		wait          time.Duration
	}{
		"two writers":         {writer, writer, time.Hour},
		"writer after reader": {reader, writer, time.Hour},
		"reader after writer": {writer, reader, time.Hour},
		"two readers":         {reader, reader, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			begin := time.Now()
			c.first.lock()
			time.AfterFunc(time.Hour, c.first.unlock)
			c.second.lock()
			if waited := time.Since(begin); waited != c.wait {
				t.Errorf("%s: the second has waited %s, want %s", name, waited, c.wait)
			}
			if m.TryLock() {
				t.Errorf("%s: TryLock takes a lock that is held", name)
			}
			c.second.unlock()
			<-time.After(2 * time.Hour)
		})
	}
}

func TestFreeLockAllocatesNothing(t *testing.T) {
	var m Mutex
	taken := 0
	allocations := testing.AllocsPerRun(100, func() {
		m.Lock()
		taken++
		m.Unlock()
	})
	if allocations != 0 {
		t.Errorf("%v allocations for each of %d uses", allocations, taken)
	}
}

func TestRWMutexGivesWritersExclusiveAccess(t *testing.T) {
	const goroutines, rounds = 8, 2000
	var m RWMutex
	var all sync.WaitGroup
	changes := 0 // odd while a writer has the lock
	for range goroutines {
		all.Go(func() {
			for range rounds {
				m.Lock()
				changes++
				runtime.Gosched()
				changes++
				m.Unlock()
				m.RLock()
				before := changes
				runtime.Gosched()
				if before%2 != 0 || changes != before {
					t.Error("a writer has the lock together with a reader")
				}
				m.RUnlock()
			}
		})
	}
	all.Wait()
	if changes != 2*goroutines*rounds {
		t.Errorf("%d changes, want %d", changes, 2*goroutines*rounds)
	}
}

func TestOnceLetsTimePassWhileCallersWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var once Once
		var all sync.WaitGroup
		begin := time.Now()
		for range 3 {
			all.Go(func() {
				once.Do(func() { <-time.After(time.Hour) })
				if waited := time.Since(begin); waited != time.Hour {
					t.Errorf("Do returned after %v", waited)
				}
			})
		}
		all.Wait()
	})
}
