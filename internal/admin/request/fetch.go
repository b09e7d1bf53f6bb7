package request

import (
	"strconv"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"

	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// Fetch is a request for record batches.
type Fetch struct {
	Max   int64         // bytes; the first batch may exceed it
	Min   int64         // bytes that end the wait
	Wait  time.Duration // for Min bytes
	Items []FetchItem

	// OpensSession asks for a confirmation that the next fetch may be incremental.
	OpensSession bool
	// IsIncremental makes Items and Forgotten changes to the connection's last fetch.
	IsIncremental bool
	Forgotten     []FetchItem
}

// FetchItem is one partition of a Fetch.
type FetchItem struct {
	Topic     string
	TopicID   string // that the topic must have; empty: any
	Partition partition.ID
	Position  address.Position
	// TruncationEpoch is the newest truncation that Position accounts for, or -1. It holds for the connection. nil: no change.
	TruncationEpoch *record.Epoch

	// Only for requests that must reach the leader.
	Epoch record.Epoch // of the leader; -1: any
	Max   int64        // bytes
}

// AppendName appends topic and partition for an answer. It appends "-" for an invalid name, which could contain a line
// end or be long.
func (it *FetchItem) AppendName(dst []byte) []byte {
	if !address.ValidSubject(it.Topic) && address.ValidTopic(it.Topic) != nil || len(it.Topic) > address.TopicBytesMax {
		return append(dst, '-')
	}
	return strconv.AppendInt(append(append(dst, it.Topic...), '/'), int64(it.Partition), 10)
}
