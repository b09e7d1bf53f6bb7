package kafka

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/classicgroup"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

var groupCodes = map[errcode.Code]*kerr.Error{
	errcode.NotAllowed:       kerr.GroupAuthorizationFailed,
	errcode.NotAuthenticated: kerr.GroupAuthorizationFailed,
	errcode.BadName:          kerr.InvalidGroupID,
	errcode.BadArgs:          kerr.InvalidRequest,
	errcode.GroupActive:      kerr.NonEmptyGroup,
	errcode.TooLarge:         kerr.InvalidCommitOffsetSize,
	errcode.ShuttingDown:     kerr.NotCoordinator,
}

// groupCode returns Kafka's code for the outcome of a request about a group. unknown is that for a group that does not exist.
func (c *conn) groupCode(outcome classicgroup.Code, err *errcode.Error, unknown *kerr.Error) int16 {
	switch {
	case err == nil:
		return int16(outcome)
	case err.Code == errcode.UnknownGroup:
		return unknown.Code
	case errors.Is(err, service.ErrMoved):
		return kerr.NotCoordinator.Code
	case errors.Is(err, service.ErrOtherProtocol): // all clients retry after this code, at the same broker
		c.logGroupFailure(err)
		return kerr.CoordinatorLoadInProgress.Code
	case errors.Is(err, service.ErrLoading):
		return kerr.CoordinatorLoadInProgress.Code
	case errors.Is(err, service.ErrNoRoom):
		c.logGroupFailure(err)
		return kerr.GroupMaxSizeReached.Code
	}
	known := groupCodes[err.Code]
	if known == nil || known == kerr.InvalidRequest { // the responses have no text
		c.logGroupFailure(err)
	}
	return cmp.Or(known, kerr.CoordinatorNotAvailable).Code
}

func (c *conn) logGroupFailure(err *errcode.Error) {
	if c.srv.warnings.Allow() {
		c.srv.opt.Logger.Warn("request of a Kafka client about a group failed; about one per second is logged", "client", c.client.Address(), "err", err)
	}
}

// The kinds of coordinators.
const (
	ofGroup = iota
	ofTransaction
)

func (c *conn) findCoordinator(ctx context.Context, r *kmsg.FindCoordinatorRequest) kmsg.Response {
	res := kmsg.NewPtrFindCoordinatorResponse()
	if r.Version < 4 {
		one := c.coordinatorOf(ctx, r.CoordinatorType, r.CoordinatorKey)
		res.ErrorCode, res.ErrorMessage, res.NodeID, res.Host, res.Port = one.ErrorCode, one.ErrorMessage, one.NodeID, one.Host, one.Port
	}
	for _, key := range r.CoordinatorKeys {
		res.Coordinators = append(res.Coordinators, c.coordinatorOf(ctx, r.CoordinatorType, key))
	}
	return res
}

func (c *conn) coordinatorOf(ctx context.Context, kind int8, key string) kmsg.FindCoordinatorResponseCoordinator {
	refuse := func(code int16, text string) kmsg.FindCoordinatorResponseCoordinator {
		return kmsg.FindCoordinatorResponseCoordinator{Key: key, NodeID: -1, Port: -1, ErrorCode: code, ErrorMessage: &text}
	}
	var id int32
	var err *errcode.Error
	switch kind {
	case ofGroup:
		id, err = c.client.FindCoordinator(ctx, group.FromKafka(key))
		if err != nil {
			return refuse(c.groupCode(classicgroup.OK, err, kerr.CoordinatorNotAvailable), withNeeded(err, "a consumer needs consume"))
		}
	case ofTransaction:
		id, err = c.client.FindTransactionCoordinator(ctx, group.FromKafka(key))
		if err != nil {
			return refuse(c.transactionCode(err, true), withNeeded(err, "a producer needs produce"))
		}
	default:
		return refuse(kerr.InvalidRequest.Code, "only groups and transactions have coordinators here; a share group has that of a group")
	}
	for _, b := range c.brokers() {
		if b.ID == id {
			return kmsg.FindCoordinatorResponseCoordinator{Key: key, NodeID: id, Host: b.Host, Port: b.Port}
		}
	}
	return refuse(kerr.CoordinatorNotAvailable.Code, fmt.Sprintf("broker %d is the coordinator, but is down or has no kafka.listen for this port", id))
}

// withNeeded returns the text of an error. To a missing describe it adds the permission for the next requests.
func withNeeded(err *errcode.Error, needed string) string {
	if err.Code != errcode.NotAllowed {
		return err.Text()
	}
	return err.Text() + "; " + needed + " instead, which includes describe"
}

func identity(id string, instance *string) classicgroup.Identity {
	return classicgroup.Identity{ID: id, Instance: *cmp.Or(instance, new(""))}
}

// joinGroup waits without the usual deadline, because the members choose how long a rebalance may take.
func (c *conn) joinGroup(_ context.Context, r *kmsg.JoinGroupRequest) kmsg.Response {
	j := classicgroup.Join{Type: r.ProtocolType, RequireID: r.Version >= 4, CanSkip: r.Version >= 9, Member: classicgroup.Member{
		Identity: identity(r.MemberID, r.InstanceID), Client: c.clientID(), SessionMS: r.SessionTimeoutMillis, RebalanceMS: r.RebalanceTimeoutMillis,
	}}
	if r.Version == 0 {
		j.RebalanceMS = j.SessionMS
	}
	for _, p := range r.Protocols {
		j.Protocols = append(j.Protocols, classicgroup.Protocol{Name: p.Name, Metadata: bytes.Clone(p.Metadata)})
	}
	a, err := c.client.JoinGroup(c.in.ctx, group.FromKafka(r.Group), j)
	res := kmsg.NewPtrJoinGroupResponse()
	res.MemberID = cmp.Or(a.MemberID, r.MemberID)
	if res.ErrorCode = c.groupCode(a.Code, err, kerr.UnknownMemberID); res.ErrorCode != 0 {
		return res
	}
	res.Generation, res.ProtocolType, res.Protocol, res.LeaderID, res.SkipAssignment = a.Generation, &a.Type, &a.Protocol, a.Leader, a.SkipAssignment
	for _, m := range a.Members {
		metadata, _ := m.Metadata(a.Protocol)
		res.Members = append(res.Members, kmsg.JoinGroupResponseMember{MemberID: m.ID, InstanceID: nullable(m.Instance), ProtocolMetadata: metadata})
	}
	return res
}

// syncGroup waits like joinGroup.
func (c *conn) syncGroup(_ context.Context, r *kmsg.SyncGroupRequest) kmsg.Response {
	s := classicgroup.Sync{
		Identity: identity(r.MemberID, r.InstanceID), Generation: r.Generation,
		Type: r.ProtocolType, Protocol: r.Protocol, Assignments: make(map[string][]byte),
	}
	if r.Version >= 5 && (s.Type == nil || s.Protocol == nil) {
		return &kmsg.SyncGroupResponse{ErrorCode: kerr.InconsistentGroupProtocol.Code}
	}
	for _, one := range r.GroupAssignment {
		s.Assignments[one.MemberID] = bytes.Clone(one.MemberAssignment)
	}
	a, err := c.client.SyncGroup(c.in.ctx, group.FromKafka(r.Group), s)
	res := &kmsg.SyncGroupResponse{ErrorCode: c.groupCode(a.Code, err, kerr.UnknownMemberID)}
	if res.ErrorCode == 0 {
		res.ProtocolType, res.Protocol, res.MemberAssignment = &a.Type, &a.Protocol, a.Assignment
	}
	return res
}

func (c *conn) heartbeat(ctx context.Context, r *kmsg.HeartbeatRequest) kmsg.Response {
	outcome, err := c.client.Heartbeat(ctx, group.FromKafka(r.Group), identity(r.MemberID, r.InstanceID), r.Generation)
	return &kmsg.HeartbeatResponse{ErrorCode: c.groupCode(outcome, err, kerr.UnknownMemberID)}
}

func (c *conn) leaveGroup(ctx context.Context, r *kmsg.LeaveGroupRequest) kmsg.Response {
	if r.Version < 3 {
		r.Members = []kmsg.LeaveGroupRequestMember{{MemberID: r.MemberID}}
	}
	var all []classicgroup.Identity
	for _, m := range r.Members {
		all = append(all, identity(m.MemberID, m.InstanceID))
	}
	outcomes, err := c.client.LeaveGroup(ctx, group.FromKafka(r.Group), all)
	if err != nil && err.Code == errcode.UnknownGroup {
		outcomes, err = slices.Repeat([]classicgroup.Code{classicgroup.UnknownMember}, len(all)), nil
	}
	res := &kmsg.LeaveGroupResponse{ErrorCode: c.groupCode(classicgroup.OK, err, kerr.UnknownMemberID)}
	for i, outcome := range outcomes {
		res.Members = append(res.Members, kmsg.LeaveGroupResponseMember{MemberID: all[i].ID, InstanceID: r.Members[i].InstanceID, ErrorCode: int16(outcome)})
		if r.Version < 3 {
			res.ErrorCode = int16(outcome)
		}
	}
	return res
}
