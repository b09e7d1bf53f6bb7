package request

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// MoveAction is the second word of a request about moves.
type MoveAction string

// The actions.
const (
	ListMoves   MoveAction = "MOVES"
	CancelMoves MoveAction = "CANCEL"
	Rebalance   MoveAction = "REBALANCE"
	Drain       MoveAction = "DRAIN"
	Undrain     MoveAction = "UNDRAIN"
	MoveOne     MoveAction = "MOVE"
	Remove      MoveAction = "REMOVE"
)

// AnyBroker is the Broker of a request that names none.
const AnyBroker int32 = -1

// Move shows or changes the moves of replicas: those of one broker, of one partition, or all.
type Move struct {
	Returns[answer.ReplicaMoves]
	Action     MoveAction
	Broker     int32
	Topic      string // empty: the request names no partition
	Partition  partition.ID
	To         []int32
	DryRun     bool
	FewerRacks bool // a drain may put the copies of a partition into fewer racks
}

// RestartCheck asks whether a broker may stop now.
type RestartCheck struct {
	Returns[answer.RestartCheck]
	Broker       int32
	AllowOffline bool // partitions that never have a copy to spare do not count
}

// ParseBrokers parses different ids of brokers, separated by commas.
func ParseBrokers(text string) (ids []int32, ok bool) {
	for word := range strings.SplitSeq(text, ",") {
		id, err := strconv.ParseUint(word, 10, 31)
		if err != nil || slices.Contains(ids, int32(id)) {
			return nil, false
		}
		ids = append(ids, int32(id))
	}
	return ids, true
}

// ParseBroker parses the id of a broker.
func ParseBroker(text string) (int32, *errcode.Error) {
	id, err := strconv.ParseUint(text, 10, 31)
	if err != nil {
		return AnyBroker, errcode.New(errcode.BadArgs, fmt.Sprintf("%q is not a broker ID", errcode.Clip(text)), "CLUSTER INFO shows the brokers")
	}
	return int32(id), nil
}
