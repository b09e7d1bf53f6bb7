package request

import (
	"fmt"

	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// Sub is a request for a subscription. It has memory of its own, because a subscription outlives its command.
type Sub struct {
	From  address.Address
	Text  string // From as the client has written it
	Queue string // the queue group; empty: none
	SID   []byte
}

// IsBare reports whether the address has neither partition nor position, so that it also receives live messages.
func (r *Sub) IsBare() bool {
	return r.From.Partition == partition.None && r.From.Position.Kind == address.None
}

// CheckPosition refuses an address with a partition or a position where there is none. isStored is false if no topic can
// have the subject's records.
func (r *Sub) CheckPosition(isStored bool) *errcode.Error {
	switch {
	case r.IsBare():
	case !isStored:
		return errcode.New(errcode.BadAddress, fmt.Sprintf("%q is a live subject and has neither partitions nor positions", errcode.Clip(r.From.Topic)),
			"subscribe to the bare subject, or to a topic")
	case r.Queue != "":
		return errcode.New(errcode.NotSupported,
			fmt.Sprintf("group %s cannot begin at %s: a group reads whole topics, from its committed offsets", errcode.Clip(r.Queue), errcode.Clip(r.Text)),
			"name the bare topic; GROUP SEEK resets the offsets")
	}
	return nil
}
