package catalog

import (
	"cmp"
	"context"
	"fmt"
	"math"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
)

// partsBytes limits a transaction with assignments. A ZooKeeper store rereads everything after a larger one.
const partsBytes = 100 << 10

// Limit is the number of operations that a store takes in one transaction. Work that needs more is done in several
// transactions, each with all its guards.
type Limit int

// ReadLimit returns the limit of a store.
func ReadLimit(ctx context.Context, s metadata.Store) (Limit, error) {
	d, err := s.Describe(ctx)
	if err != nil {
		return 0, fmt.Errorf("read the limits of the metadata store: %w", err)
	}
	return Limit(cmp.Or(d.OperationsMax, math.MaxInt32)), nil
}

// hasRoom reports whether a transaction can take more operations.
func (l Limit) hasRoom(t metadata.Txn, more int) bool {
	return t.Size() < partsBytes && t.Operations()+more <= int(l)
}

// Changes returns how many of the first changes fit into one call of ChangeParts: at least one, if there is one.
func (l Limit) Changes(changes []PartChange) int {
	brokers := make(map[int32]bool) // each has one guard
	for i := range changes {
		for _, one := range changes[i].Current {
			brokers[one.Broker] = true
		}
		if i == PartChangesMax || i > 0 && 2*(i+1)+len(brokers) > int(l) {
			return i
		}
	}
	return len(changes)
}
