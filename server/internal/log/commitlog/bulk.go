package commitlog

import (
	"runtime"
	"time"
)

// A sync takes as much processor time as writing about 100 KiB, so large groups are cheaper than small ones. Partitions
// therefore take turns with groups that can still grow. While a turn is free, no group waits.

// bulkTurns has a token for each partition that writes a bulk group. The processors limit it, so all disks share it.
var bulkTurns = make(chan struct{}, max(runtime.GOMAXPROCS(0)/2, 1))

// bulkWaitMax limits the latency that the turns add, also with a slow disk or many partitions.
const bulkWaitMax = 50 * time.Millisecond

// needsBulkTurnLocked reports whether the pending group should wait for a turn. A store without files gets none,
// because each of its writes waits for its plugin.
func (p *Partition) needsBulkTurnLocked() bool {
	_, isStreamed := p.Log().(streamed)
	return p.pending.bulk && !p.pending.waited && p.pending.size() < KeepBytesLeast && p.set.Load().SyncsGroups && !isStreamed && p.closed == nil
}

// awaitBulkTurnLocked waits for a turn, at most for bulkWaitMax, and only while the pending group can grow. It releases
// the lock meanwhile.
func (p *Partition) awaitBulkTurnLocked() {
	if p.pending.waited = true; p.hasBulkTurn { // from the wait of a group that was refused
		return
	}
	select {
	case <-p.grown: // of an earlier group
	default:
	}
	p.mu.Unlock()
	defer p.mu.Lock()
	select {
	case bulkTurns <- struct{}{}:
		p.hasBulkTurn = true
		// A goroutine inherits the time slice of the one that wakes it. If all writers shared one, the runtime would preempt
		// it every 10 ms and then poll the threads very often. That costs a twelfth of the server's processor time.
		runtime.Gosched()
	case <-p.grown:
	case <-time.After(bulkWaitMax):
	}
}

// endBulkWaitLocked tells the writer that the pending group gets no more records.
func (p *Partition) endBulkWaitLocked() {
	select {
	case p.grown <- struct{}{}:
	default:
	}
}

// endBulkTurn returns the writer's turn, if it has one. The writer calls it before it waits for anything but its log.
func (p *Partition) endBulkTurn() {
	if p.hasBulkTurn {
		p.hasBulkTurn = false
		<-bulkTurns
	}
}
