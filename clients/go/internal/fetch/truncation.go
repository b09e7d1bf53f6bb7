package fetch

import (
	"math"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// unknownTruncation makes the server report its truncation epoch, without moving the reader.
const unknownTruncation record.Epoch = -1

func (r *requester) hasNamedTruncation(a *requested) bool {
	named, ok := r.truncations[a.partition.key]
	return ok && named == a.truncation
}

// followTruncation notes a partition's truncation epoch, and returns to next if the log has lost the records from there on.
func (r *requester) followTruncation(a *requested, epoch record.Epoch, next record.Offset) {
	r.mu.Lock()
	defer r.mu.Unlock()
	p := a.partition
	if !a.isCurrentLocked() || !r.hasNamedTruncation(a) {
		return
	}
	p.truncation = max(p.truncation, epoch)
	if next < a.from {
		r.pushLocked(&Chunk{partition: p, epoch: a.epoch, From: next, gap: true, Err: r.host.Gap(p.topic, p.id, a.from, next)})
		p.next = next
	}
}

// truncatedAtLocked returns the lowest offset at which a queued gap continues a partition.
func (f *Fetcher) truncatedAtLocked(p *partitionState) record.Offset {
	lowest := record.Offset(math.MaxInt64)
	for _, c := range f.queue {
		if c.partition == p && c.gap && !c.Stale() {
			lowest = min(lowest, c.From)
		}
	}
	return lowest
}
