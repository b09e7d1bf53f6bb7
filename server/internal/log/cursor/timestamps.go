package cursor

import (
	"context"
	"sync"
	"weak"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// timestampsMax limits the records of a Timestamps, which is emptied when it is full.
const timestampsMax = 1 << 16

// Timestamps remembers the timestamps of single records, for descriptions that are requested again and again. Reading one
// record reads its whole batch, and may have to download it. The zero value is ready, and is safe for concurrent use.
type Timestamps struct {
	mu    sync.Mutex
	known map[recordID]Stamp
}

// recordID identifies a record. After a truncation, another record can have its offset.
type recordID struct {
	partition   weak.Pointer[commitlog.Partition] // reopening a partition resets its number of truncations
	truncations uint64
	offset      record.Offset
}

// Stamp is the offset and the timestamp of a record.
type Stamp struct {
	Offset record.Offset
	MS     int64
}

// From returns the first record from an offset on. It returns false if there is none, or it cannot be read.
func (all *Timestamps) From(ctx context.Context, peeker *Peeker, p *commitlog.Partition, off record.Offset) (_ Stamp, ok bool) {
	off = p.Removed().Next(off)
	id := recordID{weak.Make(p), p.Truncations(), off}
	all.mu.Lock()
	stamp, isKnown := all.known[id]
	all.mu.Unlock()
	if isKnown {
		return stamp, true
	}
	from := New(p, off)
	from.Meter()
	defer from.Release()
	var r record.Record
	if ok, err := peeker.Peek(ctx, &from, &r); !ok || err != nil {
		return Stamp{}, false
	}
	stamp = Stamp{from.Offset() - 1, r.Timestamp}
	isLasting := stamp.Offset == off && !p.MayHaveGaps(off)
	if isLasting || from.Offset() <= p.Tiering().EvictedBelow() {
		all.keep(id, stamp)
	}
	return stamp, true
}

func (all *Timestamps) keep(id recordID, stamp Stamp) {
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.known == nil || len(all.known) >= timestampsMax {
		all.known = make(map[recordID]Stamp)
	}
	all.known[id] = stamp
}

// Len returns the number of remembered records.
func (all *Timestamps) Len() int {
	all.mu.Lock()
	defer all.mu.Unlock()
	return len(all.known)
}
