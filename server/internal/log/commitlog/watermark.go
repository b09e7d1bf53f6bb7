package commitlog

import (
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// TruncatedError means that the log was cut below a reader's position. The records [End, Stood), which the reader may
// have seen, are gone. This happens only with topics that are acknowledged before they are synced, and after an unclean
// election. The next record has offset End.
type TruncatedError struct {
	Partition  storage.Partition
	End, Stood record.Offset
}

func (e *TruncatedError) Error() string {
	return fmt.Sprintf("%s ends at %d since its disk failed: offsets %d to %d were not synced and are gone", e.Partition, e.End, e.End, e.Stood-1)
}

// truncationsMax is the number of truncations that are stored separately. A log directory goes offline after two
// failures within ten minutes, so this covers hours.
const truncationsMax = 64

// watermark is the high watermark of a partition, with the history of its falls. Readers need that history, because new
// records hide that the log was cut.
type watermark struct {
	mu          sync.Mutex   // held during each change, also of the removals that readers see
	next        atomic.Int64 // end of the committed records
	stable      atomic.Int64 // end of the decided records, if hasStable is set; it rises before next
	hasStable   atomic.Bool
	truncations atomic.Uint64 // number of falls
	// ends is in ascending order of number and of end. A fall to a lower end replaces the entries above it.
	ends []truncation
}

type truncation struct {
	number uint64 // counted from 1
	end    record.Offset
}

func (w *watermark) load() record.Offset { return record.Offset(w.next.Load()) }

func (w *watermark) setLocked(next record.Offset) { w.next.Store(int64(next)) }

// readBound returns the end of the records that readers may see. This is the one place to hold committed records back.
func (w *watermark) readBound() record.Offset {
	next := w.load() // first, because hasStable is set before the first transaction is committed
	if !w.hasStable.Load() {
		return next
	}
	return min(next, record.Offset(w.stable.Load()))
}

func (w *watermark) lowerStableLocked(to record.Offset) {
	w.stable.Store(min(w.stable.Load(), int64(to)))
}

// Truncations returns how often the high watermark has fallen. When the number changes, a reader calls TruncatedSince.
func (p *Partition) Truncations() uint64 { return p.watermark.truncations.Load() }

// TruncatedSince returns the lowest high watermark of all falls after the first n. It returns false if there was none.
func (p *Partition) TruncatedSince(n uint64) (record.Offset, bool) { return p.watermark.lowestSince(n) }

func (w *watermark) lowestSince(n uint64) (record.Offset, bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, f := range w.ends {
		if f.number > n {
			return f.end, true
		}
	}
	return 0, false
}

// Reopened is called when the log was opened again. It wakes readers that got an error before. If the log is shorter
// than the high watermark, the watermark falls, and readers beyond it get a TruncatedError. If the log is longer, the
// writer raises the watermark.
func (p *Partition) Reopened() {
	if p.IsReplicated() { // the Driver checks the log, and other replicas have the committed records
		p.watchers.wake()
		return
	}
	p.watermark.mu.Lock()
	end := p.LocalLog().End()
	if end < p.HighWatermark() {
		p.derived.reset(p.LocalLog())
		p.watermark.fallLocked(end)
	}
	p.watermark.mu.Unlock()
	p.watchers.wake()
	if end > p.HighWatermark() {
		p.queue.request(jobShowRecovered)
	}
}

// fallLocked lowers the high watermark to end, because the records from there on are gone.
func (w *watermark) fallLocked(end record.Offset) {
	w.setLocked(end)
	w.lowerStableLocked(end)
	n := w.truncations.Load() + 1
	ends := w.ends
	for len(ends) > 0 && ends[len(ends)-1].end >= end {
		ends = ends[:len(ends)-1]
	}
	// Merging the two oldest entries reports more lost records than there were.
	if len(ends) == truncationsMax {
		ends[1].end = ends[0].end
		ends = append(ends[:0], ends[1:]...)
	}
	w.ends = append(ends, truncation{n, end})
	w.truncations.Store(n)
}

// showRecovered makes all records in the log visible. Recovery may have kept a write group with an unknown outcome, and
// its publishers were asked to read the log. Only the writer may call it, because the outcome of a write group in
// progress is not known yet.
func (p *Partition) showRecovered() {
	if end := p.LocalLog().End(); !p.IsReplicated() && end > p.HighWatermark() {
		p.derived.reset(p.LocalLog())
		p.rules.raiseHighWatermark(p.LocalLog(), end)
		if p.HasRemovals() {
			p.rules.wake()
		}
		p.watchers.wake()
	}
}
