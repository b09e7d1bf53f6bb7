package bench

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
)

// unlimited is the number of calls for a row that only the length of a round ends.
const unlimited = 1_000_000

// trial is one run of a wide load, on one system and at one size. A load reports a failure by panicking, with require,
// value and expect. The failure ends its row, or the trial if it happens between rows.
type trial struct {
	load     wideLoad
	n        int
	product  product
	length   time.Duration // how long a row repeats a request
	profiles string        // pattern for the rows to profile; empty: none
	kafka    *kafkaServers // shared by all trials of Kafka
	costs    *[]rowCost    // the results so far

	*deployment
	ctx       context.Context // its end closes all clients
	watchdog  *time.Timer     // cancels ctx when a row takes too long
	guarantee string          // see paying
}

// run starts the servers, and runs the load.
func (t *trial) run(tb testing.TB) {
	ctx, cancel := context.WithTimeout(tb.Context(), 24*time.Hour) // without a deadline, nats.go would set a short one
	defer cancel()
	t.ctx = ctx
	t.watchdog = time.AfterFunc(*rowLimit, cancel)
	defer t.watchdog.Stop()
	t.deployment = deploy(tb, t.product, t.load, t.kafka)
	if err := catch(func() { t.load.run(t) }); err != nil {
		t.fail("between rows", err)
	}
	cancel()
	if t.product == kafkaProduct {
		t.kafka.clear(tb)
	}
}

// paying returns a trial whose rows are marked with a guarantee that only Trunkline gives.
func (t *trial) paying(guarantee string) *trial {
	marked := *t
	marked.guarantee = guarantee
	return &marked
}

func (t *trial) record(c rowCost) {
	c.guarantee = t.guarantee
	*t.costs = append(*t.costs, c)
}

func (t *trial) fail(row string, err error) {
	if t.ctx.Err() != nil {
		err = fmt.Errorf("exceeded the limit of %v: %w", *rowLimit, err)
	}
	t.tb.Errorf("%s: %v", row, err)
	t.record(rowCost{row: row, hasFailed: true})
}

// measure runs f, which returns the units of work that it has done. The CPU time includes the work that the servers
// continue after f has returned.
func (t *trial) measure(row string, f func() (units int)) {
	require(t.ctx.Err())
	t.watchdog.Reset(*rowLimit)
	defer t.watchdog.Reset(*rowLimit)
	t.awaitIdle()
	if t.profiles != "" && value(regexp.MatchString(t.profiles, row)) && t.isRunning() {
		defer t.startProfile(row)()
	}
	var units int
	before := t.cpuTime(t.pids())
	begin := time.Now()
	if err := catch(func() { units = f() }); err != nil {
		t.fail(row, err)
		return
	}
	elapsed := time.Since(begin).Seconds()
	used := t.awaitIdle() - before
	t.record(rowCost{row: row, amount: used / float64(units), elapsed: elapsed / float64(units)})
}

// once measures f, which does the given units of work.
func (t *trial) once(row string, units int, f func()) {
	t.measure(row, func() int {
		f()
		return units
	})
}

// repeat calls f with 0, 1, 2 and so on, for the length of a round but at most callsMax times. The first call only warms
// the server up.
func (t *trial) repeat(row string, callsMax int, f func(i int)) { t.crowd(row, 1, callsMax, f) }

// crowd works like repeat, with several concurrent callers.
func (t *trial) crowd(row string, callers, callsMax int, f func(i int)) {
	require(t.ctx.Err())
	if err := catch(func() { f(0) }); err != nil {
		t.fail(row, err)
		return
	}
	t.measure(row, func() int {
		var calls atomic.Int64
		end := time.Now().Add(t.length)
		together(callers, func(int) {
			for isFirst := true; isFirst || time.Now().Before(end); isFirst = false {
				i := int(calls.Add(1))
				if i >= callsMax {
					return
				}
				f(i)
			}
		})
		return min(callsMax-1, int(calls.Load()))
	})
}

// idle measures a time without requests, which includes a heartbeat of each watcher. It first lets the servers return the
// memory of the earlier rows, because they do that only once.
func (t *trial) idle() {
	const settling, seconds = 3 * time.Second, 5
	<-time.After(settling)
	t.once("idle, per second", seconds, func() { <-time.After(seconds * time.Second) })
}

// restart stops the servers, and measures from their start until check succeeds.
func (t *trial) restart(row string, stop func(), check func()) {
	stop()
	t.once(row, 1, func() {
		t.start()
		t.retry(check)
	})
}

// memoryGain records by how much f raises the resident memory of the servers.
func (t *trial) memoryGain(row string, units int, f func()) {
	t.awaitIdle()
	_, before := t.running().usage(t.tb)
	f()
	t.awaitIdle()
	_, after := t.running().usage(t.tb)
	t.record(rowCost{row: row, amount: (after - before) * (1 << 20) / float64(units)})
}

// awaitIdle waits for at most a second until the servers are idle. It returns their CPU time at the end of their work.
func (t *trial) awaitIdle() (seconds float64) {
	const step = 25 * time.Millisecond
	pids := t.pids()
	before := t.cpuTime(pids)
	for range time.Second / step {
		<-time.After(step)
		now := t.cpuTime(pids)
		if now-before < step.Seconds()/10 {
			break
		}
		before = now
	}
	return before
}

// until polls a condition, less often the longer it takes.
func (t *trial) until(isDone func() bool) {
	for begin := time.Now(); !isDone(); {
		require(t.ctx.Err())
		<-time.After(time.Millisecond + min(time.Since(begin)/20, 100*time.Millisecond))
	}
}

// retry calls f until it succeeds.
func (t *trial) retry(f func()) { t.until(func() bool { return catch(f) == nil }) }

var notInFileName = regexp.MustCompile(`[^a-z0-9]+`)

// startProfile saves a CPU profile of the first server for the next two seconds.
func (t *trial) startProfile(row string) (wait func()) {
	name := notInFileName.ReplaceAllString(strings.ToLower(t.load.name+"-"+row), "-") + ".pprof"
	var saving errgroup.Group
	saving.Go(func() error {
		return catch(func() {
			require(os.WriteFile(filepath.Join(filepath.Dir(*pagePath), name), t.web("/debug/pprof/profile?seconds=2", nil), 0o644))
		})
	})
	<-time.After(50 * time.Millisecond) // the server does not report when the profile begins
	return func() { require(saving.Wait()) }
}

// together calls f(0) to f(n-1) concurrently, and passes on the first failure.
func together(n int, f func(i int)) {
	var calls errgroup.Group
	for i := range n {
		calls.Go(func() error { return catch(func() { f(i) }) })
	}
	require(calls.Wait())
}

// each calls f(0) to f(n-1) with several concurrent callers.
func each(callers, n int, f func(i int)) {
	together(callers, func(caller int) {
		for i := caller; i < n; i += callers {
			f(i)
		}
	})
}

// scatter maps 0 to n-1 to the same numbers in a scattered order.
func scatter(i, n int) int { return i * 1_000_003 % n }

// catch returns the error with which f panics.
func catch(f func()) (err error) {
	defer func() {
		switch r := recover().(type) {
		case nil:
		case error:
			err = r
		default:
			panic(r)
		}
	}()
	f()
	return nil
}

// require panics with an error.
func require(err error) {
	if err != nil {
		panic(err)
	}
}

// value returns the result of a call, or panics with its error.
func value[T any](v T, err error) T {
	require(err)
	return v
}

// expect panics unless two values are equal.
func expect[T comparable](what string, got, want T) {
	if got != want {
		panic(fmt.Errorf("%s: got %.200s, want %.200s", what, fmt.Sprint(got), fmt.Sprint(want)))
	}
}
