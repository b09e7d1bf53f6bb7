package service

import (
	"context"
	"sync"

	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
	"github.com/trunkline-mq/trunkline/server/internal/service/handle"
)

// coldReads is a subscription's state for reads from object storage.
type coldReads struct {
	turns  tier.Turns
	stalls stalls
}

// ReadContext returns the context for the reads in one call of Feed.Deliver. With it, a slow bucket does not delay the other
// partitions. The last call waits, because no retry follows it.
func (s *Subscription) ReadContext(ctx context.Context, cur *handle.Cursor) context.Context {
	if !(*cursor.Cursor)(cur).Partition().IsTiered() || isClosed(s.draining) {
		return ctx
	}
	return s.cold.turns.Context(ctx)
}

// stalls has the tiered partitions at which a subscription has had errors. It is safe for concurrent use.
type stalls struct {
	mu          sync.Mutex
	byPartition map[storage.Partition]cursor.Stall
}

// note works like cursor.Stall.Note. For other partitions it returns true.
func (all *stalls) note(cur *cursor.Cursor, err error) (isDue bool) {
	p := cur.Partition()
	if !p.IsTiered() {
		return true
	}
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.byPartition == nil {
		all.byPartition = make(map[storage.Partition]cursor.Stall)
	}
	stall := all.byPartition[p.Name]
	isDue = stall.Note(cur.Offset(), err)
	all.byPartition[p.Name] = stall
	return isDue
}
