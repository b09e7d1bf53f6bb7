package tiercatalog

import (
	"cmp"
	"context"
	"fmt"

	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
)

// Leftovers has the key prefixes of failed probes and creations, which no topic can refer to. Their objects are small, so
// they may stay after a restart, or if the queue is full.
type Leftovers chan string

// NewLeftovers returns an empty queue.
func NewLeftovers() Leftovers { return make(Leftovers, 1024) }

// Add plans the deletion of all objects with a prefix.
func (l Leftovers) Add(prefix string) {
	select {
	case l <- prefix:
	default:
	}
}

// Delete deletes the objects. A prefix stays until a call finds none, because cancelled writes can arrive late. Only one
// goroutine may call it.
func (l Leftovers) Delete(ctx context.Context, b *tier.Bucket) error {
	for range len(l) {
		prefix := <-l
		listed, err := b.List(ctx, prefix)
		if err != nil || len(listed) > 0 {
			l.Add(prefix)
		}
		var keys []string
		for _, info := range listed {
			keys = append(keys, info.Key)
		}
		if err := cmp.Or(err, b.DeleteAll(ctx, keys)); err != nil {
			return fmt.Errorf("delete the objects of a failed creation: %w", err)
		}
	}
	return nil
}
