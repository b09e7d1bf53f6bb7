package fetch

import (
	"context"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/clients/go/internal/fault"
	"github.com/trunkline-mq/trunkline/clients/go/internal/link"
	"github.com/trunkline-mq/trunkline/internal/system/wake"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// verifyTime limits one verification. It includes the change of the leader.
const verifyTime = 15 * time.Second

// verification makes the leader of a replicated partition check a damaged batch, which FETCH does not do. A damaged
// leader then resigns. Afterwards the batch is fetched again, and damage is reported if it is still there.
type verification struct {
	pending bool // the partition is not fetched until the leader has checked offset
	offset  record.Offset

	// The last offsets that were verified, or nil. They are separate, because a requester reads ahead of the decoder.
	fetched, decoded *record.Offset
}

// Refetch handles a damaged batch in a chunk. If it returns true, the chunk is stale, and its remaining records are
// fetched again. Otherwise the caller must report the damage.
func (f *Fetcher) Refetch(c *Chunk) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	p := c.partition
	at := record.Offset(p.position.Load()) // the offset in the batch may be damaged
	if c.Stale() || !f.beginVerificationLocked(p, at, p.verification.decoded) {
		return false
	}
	p.verification.decoded = &at
	f.moveLocked(p, at)
	// The errors of later records would now come too early. They are found again.
	f.queue = slices.DeleteFunc(f.queue, func(c *Chunk) bool { return c.partition == p })
	return true
}

// beginVerificationLocked returns false if the offset was the last one verified, or no other replica can be read.
func (f *Fetcher) beginVerificationLocked(p *partitionState, at record.Offset, last *record.Offset) bool {
	if !p.leadership.IsReplicated() || f.link.Once || f.final != nil || last != nil && *last == at {
		return false
	}
	p.verification.pending, p.verification.offset = true, at
	wake.Raise(f.suspect)
	return true
}

// runVerifications runs the pending verifications until the Fetcher is closed.
func (f *Fetcher) runVerifications() {
	ctx, cancel := link.Until(context.Background(), f.stop)
	defer cancel()
	for {
		select {
		case <-f.suspect:
		case <-ctx.Done():
			return
		}
		f.mu.Lock()
		all := slices.Clone(f.partitions)
		f.mu.Unlock()
		for _, p := range all {
			f.verifyIfPending(ctx, p)
		}
	}
}

func (f *Fetcher) verifyIfPending(ctx context.Context, p *partitionState) {
	f.mu.Lock()
	v := p.verification
	f.mu.Unlock()
	if !v.pending {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, verifyTime)
	defer cancel()
	err := f.host.Verify(ctx, p.topic, p.id, v.offset)
	for tries := 1; err != nil && fault.IsRetriable(err) && f.link.Backoff.Wait(ctx, tries) == nil; tries++ {
		err = f.host.Verify(ctx, p.topic, p.id, v.offset)
	}
	f.link.Log.Warn("fetched a damaged batch; will fetch it again", "component", purpose, "topic", p.topic, "partition", p.id, "offset", v.offset, "err", err)
	f.mu.Lock()
	p.choice.pause(time.Now()) // the damage may be only in a follower's replica
	f.routeLocked(p)
	p.verification.pending = p.verification.pending && p.verification.offset != v.offset // another one may have begun
	f.mu.Unlock()
	f.findLeaders()
	f.interrupt()
}
