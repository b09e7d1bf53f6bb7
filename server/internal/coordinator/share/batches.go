package share

import (
	"cmp"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Batches turns the records of one partition, which may arrive in any order, into uncompressed batches with their
// original offsets. The zero value is empty.
type Batches struct {
	// HasAppendTime marks the timestamps as those of the append. A batch then has only one timestamp.
	HasAppendTime bool

	finished []batch
	builder  record.Builder
	open     Acquired // the records in builder
}

type batch struct {
	Acquired
	bytes []byte
}

// Add copies a record, and returns the number of bytes that it adds. Each offset may be added once.
func (b *Batches) Add(off record.Offset, r *record.Record, deliveries int) (bytes int) {
	continues := b.open.To == off && b.open.Deliveries == deliveries && (!b.HasAppendTime || b.builder.BaseTimestamp() == r.Timestamp)
	before := 0
	if continues {
		before = b.builder.Size()
	} else {
		b.finishOpen()
		b.builder.Reset(nil)
		b.open = Acquired{group.Range{From: off}, deliveries}
	}
	b.builder.Append(r)
	b.open.To = off + 1
	return b.builder.Size() - before
}

func (b *Batches) finishOpen() {
	if b.open.Deliveries == 0 {
		return
	}
	const unknownEpoch = -1
	bytes := b.builder.Finish(b.open.From, unknownEpoch)
	if b.HasAppendTime {
		bytes.SetAppendTime(bytes.MaxTimestamp())
	}
	b.finished = append(b.finished, batch{b.open, bytes})
	b.open = Acquired{}
}

// Finish returns all records in the order of their offsets. Call it once.
func (b *Batches) Finish() (f Fetched) {
	b.finishOpen()
	slices.SortFunc(b.finished, func(x, y batch) int { return cmp.Compare(x.From, y.From) })
	for i, one := range b.finished {
		if i == 0 {
			f.Batches = one.bytes
		} else {
			f.Batches = append(f.Batches, one.bytes...)
		}
		if n := len(f.Acquired); n > 0 && f.Acquired[n-1].To == one.From && f.Acquired[n-1].Deliveries == one.Deliveries {
			f.Acquired[n-1].To = one.To
		} else {
			f.Acquired = append(f.Acquired, one.Acquired)
		}
	}
	f.Bytes = len(f.Batches)
	return f
}
