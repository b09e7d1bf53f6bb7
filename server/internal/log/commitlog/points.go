package commitlog

import (
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/recordindex"
)

// pointsIdle is the shortest time without a use after which the index of single records is dropped.
const pointsIdle = 5 * time.Minute

// points keeps the recordindex.Index of the leader's log while it is used.
type points struct {
	mu     sync.Mutex
	source logVersion
	index  *recordindex.Index // nil: there is none
	isUsed bool               // since the timer was set
	timer  *time.Timer        // nil like index
}

// logVersion identifies the records of a leader's log. While it is unchanged, no offset gets another record.
type logVersion struct {
	log         Log
	since       record.Epoch // the epoch in which this broker began to lead
	truncations uint64
}

func (c *core) versionOf(r *route) logVersion {
	return logVersion{log: r.log, since: r.since, truncations: c.watermark.truncations.Load()}
}

// isLeading reports whether this broker still leads the same records.
func (c *core) isLeading(v logVersion) bool {
	r := c.route.Load()
	return r.role == roleLeading && c.versionOf(r) == v
}

func (p *points) of(source logVersion) *recordindex.Index {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.timer == nil {
		p.timer = time.AfterFunc(pointsIdle, p.expire)
	}
	if p.index == nil || p.source != source {
		p.source = source
		p.index = new(recordindex.Index)
	}
	p.isUsed = true
	return p.index
}

func (p *points) expire() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.isUsed {
		p.dropLocked()
		return
	}
	p.isUsed = false
	p.timer.Reset(pointsIdle)
}

func (p *points) drop() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.dropLocked()
}

func (p *points) dropLocked() {
	if p.timer != nil {
		p.timer.Stop()
	}
	p.timer = nil
	p.index = nil
	p.isUsed = false
}

// Peek returns a copy of a record below the read bound if it is not removed and one small read finds it. Otherwise it
// returns nil.
func (f *Fetcher) Peek(off record.Offset) *record.Record {
	r := f.route.Load()
	files, hasFiles := r.log.(lent)
	if r.role != roleLeading || !hasFiles || f.rules.lacksInventory() || f.txns.lacksState() {
		return nil
	}
	source := f.versionOf(r)
	found := f.points.of(source).Peek(files.Log, off)
	if found == nil || off >= f.watermark.readBound() || f.txns.removed().Has(off) || !f.isLeading(source) {
		return nil
	}
	f.cfg.Reads.add(int64(record.EncodedBound(found)), false)
	return found
}

// Learn lets Peek find the records of the batch that a reader of Partition.Records has just returned.
func (f *Fetcher) Learn(from Reader, b record.Batch) {
	routed, isRouted := from.(*routedReader)
	if !isRouted {
		return
	}
	files, hasFiles := routed.Reader.(*logdir.Reader)
	if hasFiles && f.isLeading(routed.source) {
		f.points.of(routed.source).Learn(files, b)
	}
}
