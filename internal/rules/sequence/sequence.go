// Package sequence has the rules for idempotent producers. Such a producer numbers its records for each partition, and
// the partition remembers its last batches. So a batch that is sent twice is written once, and none is written before
// its predecessor.
//
// The package is pure: its callers pass the time and random numbers. Nothing is safe for concurrent use.
package sequence

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"math"
	"strconv"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

const (
	// BatchesMax is the number of batches that a partition remembers of each producer.
	BatchesMax = 5
	// ProducersMax is the number of producers that a partition remembers. They need about 2 MiB.
	ProducersMax = 10_000
	// Lifetime is how long a partition remembers a producer after its last batch.
	Lifetime = 24 * time.Hour
	// EpochMax is the last epoch of a producer id.
	EpochMax = math.MaxInt16
)

// Number is the sequence number of a record. After the largest int32 comes 0.
type Number int32

// Add returns the number that comes a count of records after n.
func (n Number) Add(records int32) Number { return (n + Number(records)) & math.MaxInt32 }

// IsBefore reports whether n is in the half of all numbers that precedes m.
func (n Number) IsBefore(m Number) bool { return (n-m)&math.MaxInt32 > math.MaxInt32/2 }

// Grant returns the text after +OK for a PRODUCERID with the given arguments.
//
// Ids are random, so brokers need neither shared nor stored state for them. All are at least 2^62. Kafka counts its ids
// from 0, so the producers in an adopted log have other ones.
func Grant(args [][]byte, random uint64) (string, *errcode.Error) {
	return GrantTo("", args, random)
}

// The id of a user is at least 2^61 and below 2^62. Its last tagBits are a hash of the user and the other bits.
const (
	ownedBit = 1 << 61
	tagBits  = 20
)

// tagged returns an id with the tag of a user.
func tagged(user string, id int64) int64 {
	id = id >> tagBits << tagBits
	sum := sha256.Sum256(append(binary.BigEndian.AppendUint64(nil, uint64(id)), user...))
	return id | int64(binary.BigEndian.Uint32(sum[:])>>(32-tagBits))
}

// CheckOwner refuses an id that GrantTo has made for another user. The user is empty if the server has none.
func CheckOwner(user string, id int64) *errcode.Error {
	if user == "" || id/ownedBit != 1 || tagged(user, id) == id {
		return nil
	}
	return errcode.New(errcode.NotAllowed, fmt.Sprintf("producer id %d belongs to another user", id), "get an id with PRODUCERID")
}

// NewID returns a producer id, which belongs to a user unless that is empty.
func NewID(user string, random uint64) int64 {
	if user == "" {
		return int64(random>>2 | 1<<62)
	}
	return tagged(user, int64(random>>3|ownedBit))
}

// IsGranted reports whether an id can be a result of NewID, unlike those in a log of Kafka.
func IsGranted(id int64) bool { return id >= ownedBit }

// GrantTo works like Grant, but the id belongs to a user unless that is empty.
func GrantTo(user string, args [][]byte, random uint64) (string, *errcode.Error) {
	fresh := fmt.Sprintf("%d 0", NewID(user, random))
	if len(args) == 0 {
		return fresh, nil
	}
	if len(args) == 2 {
		id, badID := strconv.ParseUint(string(args[0]), 10, 63)
		epoch, badEpoch := strconv.ParseUint(string(args[1]), 10, 15)
		switch {
		case badID != nil || badEpoch != nil:
		case epoch == EpochMax:
			return fresh, nil
		default:
			return fmt.Sprintf("%d %d", id, epoch+1), CheckOwner(user, int64(id))
		}
	}
	return "", errcode.New(errcode.BadArgs, "PRODUCERID takes no argument, or a producer id and its epoch from 0 to 32767", "use PRODUCERID [<id> <epoch>]")
}

// Validate checks the producer's fields in a batch from a client. alone is true if the request has no other batch.
func Validate(b record.Batch, alone bool) *errcode.Error {
	switch {
	case b.Control():
		return errcode.New(errcode.NotSupported, "only the server writes the markers of transactions", "send batches with records")
	case b.Transactional() && (b.ProducerID() < 0 || IsImport(b.ProducerID())):
		return errcode.New(errcode.BadBatch, "the transactional batch lacks the producer id of a transactional id", "get one with InitProducerId")
	case b.ProducerID() < 0:
		return nil
	case !IsNumbered(b):
		return errcode.New(errcode.BadBatch,
			fmt.Sprintf("the batch of producer %d has epoch %d and sequence %d", b.ProducerID(), b.ProducerEpoch(), b.BaseSequence()),
			"count both from 0, or send producer id -1")
	case !alone:
		return errcode.New(errcode.BadBatch, "a batch with a producer id shares its PRODUCE with another batch", "send each in a request of its own")
	}
	return nil
}

// IsNumbered reports whether a batch comes from an idempotent producer. The transaction markers in Kafka's logs have a
// producer id, but no sequence number.
func IsNumbered(b record.Batch) bool {
	return b.ProducerID() >= 0 && b.ProducerEpoch() >= 0 && b.BaseSequence() >= 0
}
