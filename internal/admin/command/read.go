package command

import (
	"bytes"
	"errors"
	"fmt"
	"strconv"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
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
	err = Count(cmd, 1, 2)
	if err != nil {
		return r, err
	}
	r.Count = getCountDefault
	r.From, err = request.ReadAddress(cmd.Args[0], literal)
	if err != nil || len(cmd.Args) == 1 {
		return r, err
	}
	n, bad := strconv.ParseUint(string(cmd.Args[1]), 10, 31)
	if bad != nil || n == 0 {
		return r, badArgs(line.Get, "count %q is not a number from 1", errcode.Clip(cmd.Args[1]))
	}
	r.Count = int(n)
	return r, nil
}

// ErrBadSubject is the cause if ParseSub refuses only the subject. The request is complete then.
var ErrBadSubject = errors.New("invalid subject")

// ParseSub parses SUB <address> [queue] <sid>. For literal, see ReadAddress.
func ParseSub(cmd *line.Command, literal bool) (r request.Sub, err *errcode.Error) {
	err = Count(cmd, 2, 3)
	if err != nil {
		return r, err
	}
	r.Text = string(cmd.Args[0])
	r.SID = bytes.Clone(cmd.Args[len(cmd.Args)-1])
	if len(cmd.Args) == 3 {
		r.Queue = string(cmd.Args[1])
	}
	r.From, err = request.ReadAddress(bytes.Clone(cmd.Args[0]), literal)
	if err == nil && !address.ValidSubject(r.From.Topic) {
		err = errcode.Wrap(errcode.BadAddress, ErrBadSubject,
			fmt.Sprintf("%q is not a subject", errcode.Clip(r.From.Topic)), "join tokens with single dots; > must come last")
	}
	return r, err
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
	r.SID = cmd.Args[0]
	if len(cmd.Args) == 1 {
		return r, nil
	}
	if seen, ok := bytes.CutPrefix(cmd.Args[1], []byte("seen=")); ok {
		r.Seen = seen
		return r, nil
	}
	n, err := strconv.ParseUint(string(cmd.Args[1]), 10, 31)
	if err != nil {
		return r, badArgs(line.Unsub, "max %q is not a number", errcode.Clip(cmd.Args[1]))
	}
	r.Max = int(n)
	return r, nil
}
