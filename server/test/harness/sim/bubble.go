package sim

import (
	"context"
	"runtime"
	"runtime/debug"
	"runtime/pprof"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// Run runs a test under the fake clock of testing/synctest, which begins at the next midnight. The test must not be a
// parallel one.
func Run(t *testing.T, test func(t *testing.T)) {
	t.Helper()
	// Libraries pool timers and channels, which belong to the bubble that has made them. So one bubble runs at a time.
	t.Setenv("TRUNKLINE_TEST_BUBBLE", t.Name()) // panics in a parallel test
	emptyPools()
	defer emptyPools()
	usual := debug.SetGCPercent(400) // by default, collections take a third of the time
	defer debug.SetGCPercent(usual)

	ctx, stop := context.WithCancel(context.Background())
	var watchdog sync.WaitGroup
	watchdog.Go(func() { watchClock(ctx) })
	defer watchdog.Wait()
	defer stop()

	const day = 24 * time.Hour
	begin := time.Now().Truncate(day).Add(day)
	synctest.Test(t, func(t *testing.T) {
		<-time.After(time.Until(begin))
		t.Cleanup(func() { <-time.After(lingerTime) })
		test(t)
	})
}

// lingerTime passes after a test, for the goroutines that libraries leave until a timeout.
const lingerTime = 5 * time.Minute

// emptyPools empties every sync.Pool, whose content survives one collection.
func emptyPools() {
	runtime.GC()
	runtime.GC()
}

// watchPause is the real time between two looks at the goroutines.
const watchPause = 3 * time.Second

// watchClock ends the program if the fake clock can never advance again, and names the cause. Otherwise the test would
// hang until the time limit of go test.
func watchClock(ctx context.Context) {
	var before string
	for {
		select {
		case <-time.After(watchPause):
		case <-ctx.Done():
			return
		}
		waiters := stalledBy(allStacks())
		if waiters != "" && waiters == before {
			debug.SetTraceback("all")
			panic("fake time stands still, because these goroutines wait for a real socket, or for a lock of package sync " +
				"whose holder waits too. Use Cluster.DialContext, or package iolock unless it is a deadlock.\n\n" + waiters)
		}
		before = waiters
	}
}

func allStacks() string {
	var stacks strings.Builder
	_ = pprof.Lookup("goroutine").WriteTo(&stacks, 2) // a Builder returns no error
	return stacks.String()
}

// stalledBy returns the stacks of a bubble's goroutines that wait for a lock or a real socket, if all its others wait
// for time or for each other.
func stalledBy(stacks string) string {
	var waiters []string
	for stack := range strings.SplitSeq(stacks, "\n\n") {
		state, _, _ := strings.Cut(stack, "\n")
		switch {
		case !strings.Contains(state, "synctest bubble") || strings.Contains(state, "(durable)"):
		case strings.Contains(state, "Mutex.") || strings.Contains(state, "IO wait"):
			waiters = append(waiters, stack)
		default:
			return ""
		}
	}
	return strings.Join(waiters, "\n\n")
}
