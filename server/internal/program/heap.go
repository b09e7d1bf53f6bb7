//go:build linux || darwin

package program

import (
	"context"
	"fmt"
	"math"
	"os"
	"runtime/debug"
	"runtime/metrics"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/server/internal/program/config"
	"github.com/trunkline-mq/trunkline/server/internal/program/startgc"
)

const (
	heapTick  = time.Second
	heapBurst = 64 << 20 // allocated since the last time: less is not worth a collection
	heapCalm  = 4 << 20  // allocated in one tick: more means that the server is busy
	heapIdle  = 1 << 20  // allocated in one tick: less causes few collections
	heapRoom  = 32 << 20 // the most garbage that paceCollector adds
)

// manageHeap steers the garbage collector until stop is called.
func (p *program) manageHeap() (stop func()) {
	p.budget.Store(int64(p.cfg.Limits.Budget()))
	if limit := p.cfg.Limits.Memory; limit > 0 {
		p.log.Info("memory is limited", "limit", address.FormatBytes(limit), "limits.pending_total", address.FormatBytes(p.budget.Load()),
			"storage.memory", address.FormatBytes(p.cfg.Storage.Memory), "cleaner.memory", address.FormatBytes(p.cfg.Storage.CleanerMemory))
	}
	ceiling := heapCeiling(p.cfg)
	ctx, cancel := context.WithCancel(context.Background())
	var tasks sync.WaitGroup
	tasks.Go(func() { trimHeap(ctx) })
	tasks.Go(func() { paceCollector(ctx) })
	tasks.Go(func() { limitHeap(ctx, &p.budget, ceiling) })
	return func() {
		cancel()
		tasks.Wait()
	}
}

// heapCeiling returns the part of the memory limit that memory topics, plugins and the kernel leave to this process.
func heapCeiling(cfg config.Config) int64 {
	limit := cfg.Limits.Memory
	if limit == 0 {
		return math.MaxInt64
	}
	return max(limit-limit/4-cfg.Storage.Memory, limit/4)
}

// heapWarnings warns of a GOMEMLIMIT above the memory limit.
func heapWarnings(limit int64) []string {
	value := os.Getenv("GOMEMLIMIT")
	if value == "" || limit == 0 || debug.SetMemoryLimit(-1) <= limit { // a negative argument only reads
		return nil
	}
	return []string{fmt.Sprintf("GOMEMLIMIT=%s is above the memory limit of %s, at which the server may be killed; lower it, or leave it out",
		value, address.FormatBytes(limit))}
}

// trimHeap returns memory to the system when the server is calm after a burst, until ctx ends. Without it, the process keeps
// the memory until its next garbage collection, which can take minutes. Slow readers of large batches cause such bursts.
func trimHeap(ctx context.Context) {
	samples := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}, {Name: "/gc/heap/live:bytes"}}
	read := func() uint64 {
		metrics.Read(samples)
		return samples[0].Value.Uint64()
	}
	burst := uint64(heapBurst)
	for before, trimmed := read(), uint64(0); backoff.AwaitTick(ctx, heapTick); {
		now := read()
		if now-before < heapCalm && now-trimmed > burst {
			debug.FreeOSMemory()
			trimmed = read()
			burst = max(heapBurst, samples[1].Value.Uint64()) // the cost of a collection grows with the memory that remains
		}
		before = now
	}
}

// paceCollector makes collections rarer while the server is busy with a small heap, until ctx ends. Each collection
// delays records and empties the pools of buffers. GOGC replaces it.
func paceCollector(ctx context.Context) {
	if os.Getenv("GOGC") != "" {
		return
	}
	samples := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}, {Name: "/gc/heap/live:bytes"}}
	metrics.Read(samples)
	present := gcPercent(0, 0)
	for backoff.AwaitTick(ctx, heapTick) {
		before := samples[0].Value.Uint64()
		metrics.Read(samples)
		wanted := gcPercent(samples[0].Value.Uint64()-before, samples[1].Value.Uint64())
		if wanted != present {
			startgc.End()
			debug.SetGCPercent(wanted)
			present = wanted
		}
	}
}

// gcPercent returns the value of GOGC for the bytes that were allocated in one tick, and those in use.
func gcPercent(allocated, live uint64) int {
	const factorMax = 4
	if allocated < heapIdle {
		return 100
	}
	return 100 * int(min(1+heapRoom/(live+1), factorMax))
}

// limitHeap makes the collector keep the process near twice the budget of its clients, until ctx ends. By default, garbage
// doubles all memory in use. The limit rises with other needs, such as large buckets. GOMEMLIMIT replaces it.
func limitHeap(ctx context.Context, budgetBytes *atomic.Int64, ceiling int64) {
	if os.Getenv("GOMEMLIMIT") != "" {
		return
	}
	inUse := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/memory/classes/heap/stacks:bytes"}, {Name: "/memory/classes/heap/unused:bytes"}}
	for {
		metrics.Read(inUse)
		var sum int64
		for _, sample := range inUse {
			sum += int64(sample.Value.Uint64())
		}
		debug.SetMemoryLimit(heapLimit(budgetBytes.Load(), sum, ceiling))
		if !backoff.AwaitTick(ctx, heapTick) {
			return
		}
	}
}

// heapLimit exceeds the ceiling only if the memory in use nearly does, because the collector would never pause.
func heapLimit(budget, inUse, ceiling int64) int64 {
	wanted := max(2*budget, inUse+inUse/3) + heapBurst
	return min(wanted, max(ceiling, inUse+inUse/8))
}
