package storage

import (
	"context"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Replicator is the optional part of a Plugin that replicas need; see Description.Replicated. Its calls for one
// partition are made one at a time, and never together with other mutating calls for it.
type Replicator interface {
	// Begin makes r.Epoch the leader epoch of the records from r.Next on, durably, and returns the new epoch checkpoint.
	// The lease stays valid. Begin drops an epoch without records, even a newer one. It refuses an epoch that is older
	// than that of the last batch. Repeating a call is no error.
	Begin(ctx context.Context, r BeginRequest) ([]EpochStart, error)
	// Mend lends a damaged segment for reading and writing, so that the core can restore its batches. A sealed segment
	// first gets its original size again, and a durable name if its file is missing. The segment keeps its age. The
	// receiver owns the file, and syncs and closes it. ErrOffsetOutOfRange if the segment is not part of the log.
	Mend(ctx context.Context, r MendRequest) (File, error)
}

// EpochStart is the first offset of a leader epoch.
type EpochStart struct {
	Epoch record.Epoch
	Start record.Offset
}

// BeginRequest changes the leader epoch of a lent log.
type BeginRequest struct {
	Partition Partition
	Instance  string
	Lease     LeaseEpoch
	Epoch     record.Epoch
	Next      record.Offset // the end of the log, including records that are not synced
}

// MendRequest asks for a damaged segment.
type MendRequest struct {
	Partition Partition
	Instance  string
	Segment   Segment // as it was before the damage
}
