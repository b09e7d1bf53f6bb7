package service

import (
	"cmp"
	"context"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// Forwarder sends a request about a group to the broker that runs the group, as the same user.
type Forwarder interface {
	Forward(ctx context.Context, c *Caller, to *GroupBroker, r request.Admin) Forwarded
}

// Forwarded is the result of a Forwarder.
type Forwarded struct {
	Answer   any // a request.Name, a json.RawMessage, or a type that only the Forwarder's front end uses
	Err      *errcode.Error
	Progress Progress
}

// Progress says how far a forwarded request has come.
type Progress int

// The values of Progress.
const (
	Finished Progress = iota // the result is final
	NotSent
	Unanswered // the request may have arrived
)

// GroupBroker is another broker that runs a group.
type GroupBroker struct {
	Remote
	Partition partition.ID // of __groups
}

// GroupRoute says which broker a request needs.
type GroupRoute struct {
	Group   string // empty: the request is about all groups
	Creates bool   // the request may create the group
	NoWait  bool   // do not wait through a failover
}

// FindGroupBroker returns nil if this broker answers.
func (c *Caller) FindGroupBroker(ctx context.Context, route GroupRoute) (*GroupBroker, *errcode.Error) {
	coordPartition, err := c.Locate(ctx, route.Group, route.Creates && group.CheckName(route.Group) == nil)
	if coordPartition == nil {
		return nil, err
	}
	if !route.NoWait {
		coordPartition.AwaitLeader(ctx)
	}
	remote, isRemote, err := coordPartition.Elsewhere(ctx)
	if err != nil || !isRemote {
		return nil, err
	}
	return &GroupBroker{remote, coordPartition.ID()}, nil
}

// forwardAttempts is how often a request looks for the broker of its group. Each attempt waits through a failover.
const forwardAttempts = 3

// forward returns nil if this broker carries the request out.
func (a Admin) forward(ctx context.Context, call Call, op operation) *Forwarded {
	route := *op.route
	route.Creates = route.Creates && !call.IsForwarded // the client's own broker places a new group
	forwarder := cmp.Or(call.Forwarder, a.svc.opt.Forwarder)
	for attempt := 1; ; attempt++ {
		to, err := a.FindGroupBroker(ctx, route)
		switch {
		case err != nil:
			return &Forwarded{Err: err}
		case to == nil:
			return nil
		case call.IsForwarded:
			return &Forwarded{Err: ErrMoved}
		}
		result, isFinal := concludeAttempt(forwarder.Forward(ctx, a.Caller, to, call.Request), op.isChange)
		if isFinal || attempt == forwardAttempts || ctx.Err() != nil {
			return &result
		}
	}
}

// concludeAttempt returns the result for the client, and whether the request must not be sent again.
func concludeAttempt(result Forwarded, isChange bool) (_ Forwarded, isFinal bool) {
	if result.Progress == Unanswered && isChange {
		result.Err = errcode.Wrap(errcode.StorageUnknown, result.Err.Err, result.Err.What, "the change may or may not have been made; look at the group")
		return result, true
	}
	return result, result.Progress == Finished
}
