package request

import (
	"bytes"
	"errors"
	"fmt"
	"strconv"

	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// getCountDefault is the number of records that a GET without a count delivers from all partitions together.
const getCountDefault = 10

// Get is a request for existing records.
type Get struct {
	From  address.Address
	Count int
}

// ParseGet parses GET <address> [count]. For literal, see ReadAddress.
func ParseGet(cmd *line.Command, literal bool) (r Get, err *errcode.Error) {
	if err = Count(cmd, 1, 2); err != nil {
		return r, err
	}
	r.Count = getCountDefault
	if r.From, err = ReadAddress(cmd.Args[0], literal); err != nil || len(cmd.Args) == 1 {
		return r, err
	}
	n, bad := strconv.ParseUint(string(cmd.Args[1]), 10, 31)
	if bad != nil || n == 0 {
		return r, badArgs(line.Get, "count %q is not a number from 1", Clip(cmd.Args[1]))
	}
	r.Count = int(n)
	return r, nil
}

// ErrBadSubject is the cause if ParseSub refuses only the subject. The request is complete then.
var ErrBadSubject = errors.New("invalid subject")

// Sub is a request for a subscription. It has memory of its own, because a subscription outlives its command.
type Sub struct {
	From  address.Address
	Text  string // From as the client has written it
	Queue string // the queue group; empty: none
	SID   []byte
}

// ParseSub parses SUB <address> [queue] <sid>. For literal, see ReadAddress.
func ParseSub(cmd *line.Command, literal bool) (r Sub, err *errcode.Error) {
	if err = Count(cmd, 2, 3); err != nil {
		return r, err
	}
	r.Text, r.SID = string(cmd.Args[0]), bytes.Clone(cmd.Args[len(cmd.Args)-1])
	if len(cmd.Args) == 3 {
		r.Queue = string(cmd.Args[1])
	}
	if r.From, err = ReadAddress(bytes.Clone(cmd.Args[0]), literal); err == nil && !address.ValidSubject(r.From.Topic) {
		err = errcode.Wrap(errcode.BadAddress, ErrBadSubject, fmt.Sprintf("%q is no subject", Clip(r.From.Topic)), "join tokens with single dots; > stands last")
	}
	return r, err
}

// IsBare reports whether the address has neither partition nor position, so that it also receives live messages.
func (r *Sub) IsBare() bool {
	return r.From.Partition == partition.None && r.From.Position.Kind == address.None
}

// Unsub is a request to end a subscription.
type Unsub struct {
	SID  []byte
	Max  int    // records in all after which it ends; 0: at once
	Seen []byte // "none", or the reply subject of the last record that the client has handled; nil if absent
}

// ParseUnsub parses UNSUB <sid> [max|seen=<reply subject>].
func ParseUnsub(cmd *line.Command) (r Unsub, _ *errcode.Error) {
	if err := Count(cmd, 1, 2); err != nil {
		return r, err
	}
	if r.SID = cmd.Args[0]; len(cmd.Args) == 1 {
		return r, nil
	}
	if seen, ok := bytes.CutPrefix(cmd.Args[1], []byte("seen=")); ok {
		r.Seen = seen
		return r, nil
	}
	n, err := strconv.ParseUint(string(cmd.Args[1]), 10, 31)
	if err != nil {
		return r, badArgs(line.Unsub, "max %q is not a number", Clip(cmd.Args[1]))
	}
	r.Max = int(n)
	return r, nil
}

// CheckPosition refuses an address with a partition or a position where there is none. isStored is false if no topic can
// have the subject's records.
func (r *Sub) CheckPosition(isStored bool) *errcode.Error {
	switch {
	case r.IsBare():
	case !isStored:
		return errcode.New(errcode.BadAddress, fmt.Sprintf("%q is a live subject and has neither partitions nor positions", Clip(r.From.Topic)),
			"subscribe to the bare subject, or to a topic")
	case r.Queue != "":
		return errcode.New(errcode.NotSupported, fmt.Sprintf("group %s cannot begin at %s: a group reads whole topics, from its own position", Clip(r.Queue), Clip(r.Text)),
			"name the bare topic; GROUP SEEK moves the position")
	}
	return nil
}
