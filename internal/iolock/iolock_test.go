package iolock

import (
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
