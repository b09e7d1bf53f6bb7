// Package fairtimeout limits the wait for another process of the same machine, without blaming that process for a lack of
// processor time. Time does not count while the process waits for a processor, or while the caller does. So a process
// that is stopped, blocked or in an endless loop exceeds the limit, and one that is only starved does not.
package fairtimeout

import (
	"bytes"
	"context"
	"fmt"
	"math"
	"os"
	"runtime"
	"strconv"
	"sync"
	"time"
)

// steps is the number of parts into which the second half of a limit is divided. Most waits end in the first half,
// which costs only a timer.
const steps = 20

// Wait returns true when a process has had the time limit, and false if done is closed before.
func Wait(done <-chan struct{}, pid func() int, limit time.Duration) bool {
	timer := time.NewTimer(limit / 2)
	defer timer.Stop()
	step := limit / 2 / steps
	var before usage
	for left, first := limit/2, true; ; first = false {
		select {
		case <-timer.C:
		case <-done:
			return false
		}
		runtime.Gosched() // the goroutine that receives the answer may wait in the same queue
		now := usageOf(pid())
		switch {
		case first:
		case now.runnable:
			left -= min(max(step, clockTick), max(0, now.spent-before.spent))
		default:
			left -= step
		}
		if before = now; left <= 0 {
			return true
		}
		timer.Reset(step)
	}
}

// WithTimeout returns a context that ends with a cause when a process has had the time limit. The caller must call the
// function, which waits for a goroutine.
func WithTimeout(ctx context.Context, pid func() int, limit time.Duration, cause error) (context.Context, func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	var waiter sync.WaitGroup
	waiter.Go(func() {
		if Wait(ctx.Done(), pid, limit) {
			cancel(cause)
		}
	})
	return ctx, func() { cancel(nil); waiter.Wait() }
}

const (
	// usualStart is the time within which a program starts, unless the machine is slow.
	usualStart = 2 * time.Second
	// stretchMax keeps the wait for a process that hangs bounded.
	stretchMax = 30
)

// Stretch returns the time limit for a process that has needed a given time to start. The limit grows in proportion if the
// start was slow. This covers what Wait cannot detect, such as an emulated CPU or a slow disk.
func Stretch(limit, start time.Duration) time.Duration {
	if start <= usualStart || limit > math.MaxInt64/(stretchMax+1) {
		return limit
	}
	return time.Duration(float64(limit) * min(float64(start)/float64(usualStart), stretchMax))
}

// usage is the state of all threads of a process.
type usage struct {
	runnable bool // one of them runs, or waits for a processor
	spent    time.Duration
}

// clockTick is the unit of times in /proc.
const clockTick = 10 * time.Millisecond

// recent has the usages that were read within the last clockTick, by process. Thousands of calls may wait for one.
var recent struct {
	sync.Mutex
	at     time.Time
	usages map[int]usage
}

func usageOf(pid int) usage {
	recent.Lock()
	defer recent.Unlock()
	if time.Since(recent.at) > clockTick {
		recent.usages = make(map[int]usage)
	}
	u, known := recent.usages[pid]
	if !known {
		u = readUsage(pid)
		if recent.usages[pid] = u; len(recent.usages) == 1 {
			recent.at = time.Now()
		}
	}
	return u
}

// readUsage returns the zero value for a process that cannot be examined, so that all time counts.
func readUsage(pid int) (u usage) {
	dir := fmt.Sprintf("/proc/%d/task/", pid)
	threads, _ := os.ReadDir(dir)
	for _, thread := range threads {
		text, _ := os.ReadFile(dir + thread.Name() + "/stat") // the thread may have ended
		// After the name come the state, ten other fields, and the times in user and kernel mode.
		fields := bytes.Fields(text[bytes.LastIndexByte(text, ')')+1:])
		if len(fields) < 13 {
			continue
		}
		u.runnable = u.runnable || string(fields[0]) == "R"
		for _, field := range fields[11:13] {
			ticks, _ := strconv.ParseInt(string(field), 10, 64)
			u.spent += time.Duration(ticks) * clockTick
		}
	}
	return u
}
