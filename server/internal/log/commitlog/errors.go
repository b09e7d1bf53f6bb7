package commitlog

import (
	"errors"
	"fmt"

	"github.com/trunkline-mq/trunkline/internal/logio"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

// failure converts the error of an append for its publishers.
func (p *Partition) failure(err error) *errcode.Error {
	var full *logio.FullError
	var limit limitError
	switch {
	case errors.As(err, &limit):
		return limit.refusal
	case errors.As(err, &full) && p.IsReplicated(): // a trim would also empty the replicas that have room
		return errcode.Wrap(errcode.StorageFull, err, fmt.Sprintf("there is no room for %s on its leader", p.Address()),
			"nothing was written; try again, because another replica takes over; trunkline doctor names the full disks")
	case errors.As(err, &full):
		return errcode.Wrap(errcode.StorageFull, err, fmt.Sprintf("there is no room for %s", p.Address()),
			fmt.Sprintf("nothing was written; free space, or delete records: `trunkline topic trim %s@latest` deletes all of this partition, "+
				"a lower retention.bytes or retention.time the oldest", p.Address()))
	case errors.Is(err, logio.ErrUnknown):
		return errcode.Wrap(errcode.StorageUnknown, err, fmt.Sprintf("writing to %s failed on the way to the disk", p.Address()),
			"the record may or may not appear; read the log before sending it again")
	case errors.Is(err, replica.ErrTooFewInSync):
		return errcode.Wrap(errcode.StorageUnavailable, err, fmt.Sprintf("%s has fewer replicas in sync than its min.insync", p.Address()),
			"nothing was written; CLUSTER INFO shows which brokers are down")
	case errors.Is(err, replica.ErrNoLease):
		return errcode.Wrap(errcode.MetadataUnavailable, err, fmt.Sprintf("the leader of %s cannot reach the metadata store, and may have been replaced", p.Address()),
			"nothing was written; try again when the store or a second replica is back")
	case errors.Is(err, replica.ErrNotLeader):
		return p.notLeader()
	case errors.Is(err, logio.ErrNoStore):
		return errcode.Wrap(errcode.StorageUnavailable, err, fmt.Sprintf("the storage plugin of %s does not answer", p.Address()),
			"nothing was written; try again")
	}
	return errcode.Wrap(errcode.StorageUnavailable, err, fmt.Sprintf("%s takes no records now: %v", p.Address(), err),
		"nothing was written; see the server's log, then try again")
}

// ErrNotLeader is the cause of an error for a request that only the leader can carry out. Nothing was written.
var ErrNotLeader = errors.New("the broker does not lead the partition")

func (p *Partition) notLeader() *errcode.Error {
	return errcode.Wrap(errcode.StorageUnavailable, ErrNotLeader, "the leader of "+p.Address()+" has changed", "nothing was written; try again")
}

func (p *Partition) unconfirmed() *errcode.Error {
	return errcode.New(errcode.StorageUnknown, "the broker stopped leading "+p.Address()+" before the replicas had confirmed the record",
		"the record may or may not appear; read the log before sending it again")
}

// inDoubt replaces the refusal of a sequence number if this broker may not be the leader. A replaced leader lacks the
// newest batches. After its refusal the producer would give new numbers to a batch that the next leader has stored.
func (p *Partition) inDoubt(refusal *errcode.Error) *errcode.Error {
	return errcode.New(errcode.StorageUnknown, refusal.What+", but this leader of "+p.Address()+" may have been replaced", "send the same batch again")
}

// forwardFailed words the errors of the connection for publishers. Those of the leader stay as they are.
func (p *Partition) forwardFailed(err *errcode.Error) *errcode.Error {
	switch {
	case errors.Is(err, ErrAway):
		return errcode.Wrap(errcode.StorageUnavailable, err, fmt.Sprintf("%s is offline: %v", p.Address(), err.Err), "nothing was written; try again")
	case errors.Is(err, ErrCut):
		return errcode.Wrap(errcode.StorageUnknown, err, fmt.Sprintf("the outcome for %s is unknown: %v", p.Address(), err.Err),
			"the record may or may not appear; read the log before sending it again")
	}
	return err
}

// unavailable returns the error for a request that has found no usable inventory.
func (p *Partition) unavailable(err error, hint string) *errcode.Error {
	return errcode.Wrap(errcode.StorageUnavailable, err, fmt.Sprintf("%s is not available: %v", p.Address(), err), hint)
}
