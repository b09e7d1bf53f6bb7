// Package share has the messages between a share session, which is at the leader of its partitions, and the coordinator of
// its group, and the assignor (assign.go). It has no clock and does no I/O.
//
// The coordinator has the state of all records. The session only remembers from which coordinator it got each record
// (held.go), so that the next coordinator can apply a late acknowledgement.
package share

import (
	"errors"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// AckType is Kafka's kind of an acknowledgement.
type AckType int8

// The values of AckType.
const (
	Gap AckType = iota // works like Accept
	Accept
	Release
	Reject
	Renew
)

// Origin identifies the deliveries of one partition in one term of a coordinator.
type Origin struct {
	Run   int64 `json:"run"`   // run that has made the deliveries; see also Repeated
	Stamp int64 `json:"stamp"` // changes when the offsets get another meaning for the group
}

// Repeated returns the Run of records for which an acknowledgement had an unknown outcome. It is negative, so no
// coordinator has it.
func (o Origin) Repeated() int64 { return ^o.FirstRun() }

// FirstRun returns the Run with which the records were delivered.
func (o Origin) FirstRun() int64 { return max(o.Run, ^o.Run) }

// Ack acknowledges consecutive records.
type Ack struct {
	group.Range
	Type AckType `json:"type"`
	Origin
}

// Mark identifies the newest delivery in a reply.
type Mark struct {
	Run      int64  `json:"run"`
	Delivery uint64 `json:"delivery"`
}

// Ending says whether and why a session ends with a request. Its records are then released.
type Ending uint8

// The values of Ending.
const (
	Continues Ending = iota
	Closed           // by the client, so the deliveries count
	Dropped          // for a reason that no record has caused, so the deliveries do not count
)

// Request applies the acknowledgements of a session, and then acquires records for it. A session has one at a time.
type Request struct {
	Group   string `json:"group"`
	Session string `json:"session"` // random
	Member  string `json:"member"`
	Broker  int32  `json:"broker"` // that has the session
	// Seen is of the last reply whose records the client has got. The records of later replies are taken back.
	Seen       Mark        `json:"seen"`
	Partitions []Partition `json:"partitions,omitempty"`
	Limits
	Ending Ending `json:"ending,omitempty"`
}

// Limits bound a fetch. The first record may exceed BytesMax.
type Limits struct {
	RecordsMax int           `json:"records_max,omitempty"`
	BytesMax   int           `json:"bytes_max,omitempty"`
	Wait       time.Duration `json:"wait,omitempty"`
}

// Partition is the part of a Request about one partition.
type Partition struct {
	group.Partition
	TopicID   string       `json:"topic_id"`
	Epoch     record.Epoch `json:"epoch,omitempty"` // in which the session's broker leads it
	IsFetched bool         `json:"fetched,omitempty"`
	IsMoved   bool         `json:"moved,omitempty"` // to another leader, so the session gives its records back
	Acks      []Ack        `json:"acks,omitempty"`  // ascending; either all or none are applied
}

// Reply answers a Request. Its acknowledgements are replicated, except for the partitions in Failures.
type Reply struct {
	Mark     Mark          `json:"mark"`
	LockTime time.Duration `json:"lock_time"`           // for the acknowledgement of a record
	TimedOut bool          `json:"timed_out,omitempty"` // it has no records, and the session may wait further
	Failures []Failure     `json:"failures,omitempty"`
	Fetched  []Fetched     `json:"fetched,omitempty"`
}

// Failure is the error for the acknowledgements of a partition.
type Failure struct {
	Index int          `json:"index"` // in Request.Partitions
	Code  errcode.Code `json:"code"`
	Text  string       `json:"text"`
}

// ErrNotHeld refuses the acknowledgements of a partition, and none was applied. Other errors leave that open.
var ErrNotHeld = errcode.New(errcode.StaleGeneration, "a record is not acquired by this member, or its lock has expired",
	"acknowledge each record once, and within the lock duration")

// Fetched has the acquired records of a partition.
type Fetched struct {
	Index    int        `json:"index"` // in Request.Partitions
	Origin   Origin     `json:"origin"`
	Acquired []Acquired `json:"acquired"` // ascending
	Bytes    int        `json:"bytes"`    // of Batches
	Batches  []byte     `json:"-"`
}

// Acquired is consecutive records with the same delivery count.
type Acquired struct {
	group.Range
	Deliveries int `json:"deliveries"`
}

// Attachment implements call.Attached.
func (r Reply) Attachment() (parts [][]byte) {
	for i := range r.Fetched {
		parts = append(parts, r.Fetched[i].Batches)
	}
	return parts
}

var errMalformed = errors.New("the reply of the coordinator does not match its request")

// Attach implements call.Attacher.
func (r *Reply) Attach(bytes []byte) error {
	for i := range r.Fetched {
		f := &r.Fetched[i]
		if f.Bytes < 0 || f.Bytes > len(bytes) {
			return errMalformed
		}
		f.Batches = bytes[:f.Bytes:f.Bytes]
		bytes = bytes[f.Bytes:]
	}
	return nil
}

// Check returns an error if the reply names a partition that the request does not have.
func (r *Reply) Check(to *Request) error {
	isValid := func(index int) bool { return index >= 0 && index < len(to.Partitions) }
	for _, f := range r.Failures {
		if !isValid(f.Index) {
			return errMalformed
		}
	}
	for _, f := range r.Fetched {
		if !isValid(f.Index) || !to.Partitions[f.Index].IsFetched {
			return errMalformed
		}
	}
	return nil
}
