package commitlog

import (
	"errors"
	"fmt"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

// appendError converts the error of an append for its publishers.
func appendError(cfg *config, r *route, err error) *errcode.Error {
	address := cfg.address
	var full *logio.FullError
	var limit limitError
	switch {
	case errors.As(err, &limit):
		return limit.refusal
	case errors.As(err, &full) && r.isReplicated(): // a trim would also empty the replicas that have room
		return errcode.Wrap(errcode.StorageFull, err, fmt.Sprintf("there is no room for %s on its leader", address),
			"nothing was written; try again, because another replica takes over; trunkline doctor names the full disks")
	case errors.As(err, &full) && cfg.settings().Tier != nil: // a trim would also delete the uploaded records
		return errcode.Wrap(errcode.StorageFull, err, fmt.Sprintf("there is no room for %s", address),
			"nothing was written; try again, because uploads free space; trunkline doctor shows the state of the disk and object storage")
	case errors.As(err, &full):
		return errcode.Wrap(errcode.StorageFull, err, fmt.Sprintf("there is no room for %s", address),
			fmt.Sprintf("nothing was written; free space, or delete records: `trunkline topic trim %s@latest` deletes all records of this "+
				"partition, and a lower retention.bytes or retention.time deletes the oldest", errcode.Quote(address)))
	case errors.Is(err, logio.ErrUnknown):
		return errcode.Wrap(errcode.StorageUnknown, err, fmt.Sprintf("writing to %s failed on the way to the disk", address),
			"the record may or may not appear; read the log before sending it again")
	case errors.Is(err, replica.ErrTooFewInSync):
		return errcode.Wrap(errcode.StorageUnavailable, err, fmt.Sprintf("%s has fewer replicas in sync than its min.insync", address),
			"nothing was written; CLUSTER INFO shows which brokers are down")
	case errors.Is(err, replica.ErrNoLease):
		return errcode.Wrap(errcode.MetadataUnavailable, err,
			fmt.Sprintf("the leader of %s cannot reach the metadata store, and may have been replaced", address),
			"nothing was written; try again when the store or a second replica is back")
	case errors.Is(err, replica.ErrNotLeader):
		return notLeader(address)
	case errors.Is(err, logio.ErrNoStore):
		return errcode.Wrap(errcode.StorageUnavailable, err, fmt.Sprintf("the storage plugin of %s does not answer", address),
			"nothing was written; try again")
	}
	return errcode.Wrap(errcode.StorageUnavailable, err, fmt.Sprintf("%s takes no records now: %v", address, err),
		"nothing was written; see the server's log, then try again")
}

// ErrNotLeader is the cause of an error for a request that only the leader can carry out. Nothing was written.
var ErrNotLeader = errors.New("the broker does not lead the partition")

func notLeader(address string) *errcode.Error {
	return errcode.Wrap(errcode.StorageUnavailable, ErrNotLeader, "the leader of "+address+" has changed", "nothing was written; try again")
}

func unconfirmed(address string) *errcode.Error {
	return errcode.New(errcode.StorageUnknown, "the broker stopped leading "+address+" before the replicas had confirmed the record",
		"the record may or may not appear; read the log before sending it again")
}

// inDoubt replaces the refusal of a sequence number if this broker may not be the leader. A replaced leader lacks the
// newest batches. After its refusal the producer would give new numbers to a batch that the next leader has stored.
func inDoubt(address string, refusal *errcode.Error) *errcode.Error {
	return errcode.New(errcode.StorageUnknown, refusal.What+", but this leader of "+address+" may have been replaced", "send the same batch again")
}

// forwardError words the errors of the connection for publishers. Those of the leader stay as they are.
func forwardError(address string, err *errcode.Error) *errcode.Error {
	switch {
	case errors.Is(err, ErrAway):
		return errcode.Wrap(errcode.StorageUnavailable, err, fmt.Sprintf("%s is offline: %v", address, err.Err), "nothing was written; try again")
	case errors.Is(err, ErrCut):
		return errcode.Wrap(errcode.StorageUnknown, err, fmt.Sprintf("the outcome for %s is unknown: %v", address, err.Err),
			"the record may or may not appear; read the log before sending it again")
	}
	return err
}

// unavailable returns the error for a request that has found no usable inventory.
func unavailable(address string, err error, hint string) *errcode.Error {
	return errcode.Wrap(errcode.StorageUnavailable, err, fmt.Sprintf("%s is not available: %v", address, err), hint)
}
