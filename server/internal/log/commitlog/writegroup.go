package commitlog

import (
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request/bridging"
	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/limits"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

// writeGroup has records that are written and synced together. It consists of one batch built from single
// records, or of whole batches from clients. It also holds the completions that wait for the outcome.
//
// It is at most 1 MiB, or one larger record. One batch per connection was rejected: it needs more headers and
// checksums, and the order of answers does not depend on it.
type writeGroup struct {
	groupKind
	groupMemory
	batch   record.Builder // the batch of single records, which is built in buf
	times   limits.Times   // of the single records
	waiters []waiter

	conditions []conditional // in the order of their records
	duplicates []duplicate   // of records in this write group
	each       []Outcome     // of each request, if the leader has checked conditions or sequence numbers

	checksTransactions bool // of a numbered write group; see Transactions.prepareWrite

	flight
	readers atomic.Int32 // goroutines that send the parts to followers, and read waiters for that
}

// size is the number of bytes gathered so far.
func (g *writeGroup) size() int {
	if g.whole {
		return len(g.buf) + g.kept
	}
	return g.batch.Size()
}

// records returns the number of records.
func (g *writeGroup) records() (n int32) {
	for i := range g.waiters {
		n += g.waiters[i].n
	}
	return n
}

func (g *writeGroup) acks() replica.Acks {
	if g.leaderOnly {
		return replica.AcksLeader
	}
	return replica.AcksAll
}

type waiter struct {
	completion  Completion
	n           int32
	link        Link
	fence       fence
	bytes       int    // size of its batches; 0 for single records
	kept        []byte // its batches in the owner's memory; nil if they were copied
	anySequence bool
}

// reportOffsets reports the offsets to the completions that need them.
func (g *writeGroup) reportOffsets(base record.Offset) {
	for i := range g.waiters {
		c := &g.waiters[i]
		if p, ok := c.completion.(OffsetObserver); ok {
			p.OffsetsAssigned(base, c.n)
		}
		base += record.Offset(c.n)
	}
}

// complete reports the outcome to every completion. o.Base is the offset of the first record in the write group.
func (g *writeGroup) complete(o Outcome) {
	o.IsShared = len(g.waiters) > 1
	for i := range g.waiters {
		c := &g.waiters[i]
		if o.Err != nil {
			c.link.Break()
		}
		o.N = int(c.n)
		c.completion.Resolved(o)
		o.Base += record.Offset(c.n)
		c.completion = nil
	}
}

// completeEach reports its own outcome to every completion.
func (g *writeGroup) completeEach() {
	for i := range g.waiters {
		c := &g.waiters[i]
		if g.each[i].Err != nil {
			c.link.Break()
		}
		g.each[i].IsShared = len(g.waiters) > 1
		c.completion.Resolved(g.each[i])
		c.completion = nil
	}
}

// groupKind has the properties that all requests of a write group share.
type groupKind struct {
	whole       bool  // whole batches, and not single records
	conditional bool  // each record has conditions; set only if the write group may be forwarded
	numbered    bool  // each request is one batch of an idempotent producer, or a transaction marker
	leaderOnly  bool  // see Batches
	urgent      bool  // see Batches
	restored    bool  // the batches have record.KeepOffsets
	fence       fence // of single records

	schedulesChecked bool // see Batches
	rollupDenied     bool // see Batches
	// These separate transactions from the batches that a switchover's fence refuses. Without it, they share their syncs.
	isFenced, passesFence bool
}

// isTransactional reports whether g has only the batches and markers of transactions.
func (g *writeGroup) isTransactional() bool {
	if !g.numbered {
		return false
	}
	for b := range g.batches {
		if !b.Transactional() {
			return false
		}
	}
	return true
}

// isUrgent reports whether g is needed to end transactions, and has nothing else.
func (g *writeGroup) isUrgent() bool {
	if !g.numbered {
		return g.urgent
	}
	for b := range g.batches {
		if !b.Control() {
			return false
		}
	}
	return true
}

// continues reports whether the batches with record.KeepOffsets would get the offsets that they have. So a repeated
// request of a restore is not written twice, whichever broker has forwarded it.
func (g *writeGroup) continues(next record.Offset) bool {
	for b := range g.batches {
		if b.Epoch() == record.KeepOffsets && b.BaseOffset() != next {
			return false
		}
		next += record.Offset(b.LastDelta()) + 1
	}
	return true
}

// setOffsets completes the batches of g. It sets the offsets from base on, the leader epoch and, if appendTime is true,
// the current time.
func (g *writeGroup) setOffsets(id partition.ID, base record.Offset, epoch record.Epoch, appendTime bool) logio.WriteGroup {
	if !g.whole {
		g.buf = g.batch.Finish(base, epoch)
	}
	out := g.forLog()
	out.Base = base
	out.Next = base
	out.MaxTimestamp = -1
	now := time.Now().UnixMilli()
	for b := range g.batches {
		b.SetBase(out.Next)
		if b.Epoch() != record.KeepOffsets { // a restore changes no record
			bridging.FillBlanks(b, id)
		}
		b.SetEpoch(epoch)
		if appendTime && !g.restored {
			b.SetAppendTime(now)
		}
		out.Next = b.NextOffset()
		out.MaxTimestamp = max(out.MaxTimestamp, b.MaxTimestamp())
	}
	return out
}
