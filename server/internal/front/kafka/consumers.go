package kafka

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"net"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/classicgroup"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// firstHeartbeatMS is the pause after a join, whose answer precedes the assignment.
const firstHeartbeatMS = 200

var heartbeatCauses = map[error]*kerr.Error{
	group.ErrUnknownMember:  kerr.UnknownMemberID,
	group.ErrFencedEpoch:    kerr.FencedMemberEpoch,
	group.ErrFencedInstance: kerr.FencedInstanceID,
	group.ErrInstanceInUse:  kerr.UnreleasedInstanceID,
	service.ErrAssignor:     kerr.UnsupportedAssignor,
	service.ErrRegex:        kerr.InvalidRegularExpression,
	service.ErrTopicDenied:  kerr.TopicAuthorizationFailed,
}

func (c *conn) heartbeatCode(err *errcode.Error) int16 {
	for cause, known := range heartbeatCauses {
		if errors.Is(err, cause) {
			return known.Code
		}
	}
	switch err.Code {
	case errcode.BadArgs, errcode.BadName, errcode.BadSetting: // all clients report this code at once, but librdkafka drops its text
		c.logGroupFailure(err)
		return kerr.InvalidRequest.Code
	case errcode.LimitExceeded, errcode.TooLarge:
		return kerr.GroupMaxSizeReached.Code
	}
	return c.groupCode(classicgroup.OK, err, kerr.UnknownMemberID) // the member of a deleted group joins again
}

// heartbeatFlaw returns the rule of the protocol that a request breaks, or "".
func heartbeatFlaw(r *kmsg.ConsumerGroupHeartbeatRequest) string {
	epoch := group.Generation(r.MemberEpoch)
	switch {
	case r.MemberID == "" && (r.Version > 0 || epoch != group.JoinEpoch):
		return "the member id must not be empty"
	case r.InstanceID != nil && *r.InstanceID == "":
		return "the instance id must not be empty"
	case epoch < group.AwayEpoch:
		return "the member epoch must be at least -2"
	case epoch != group.JoinEpoch:
	case r.RebalanceTimeoutMillis <= 0:
		return "the first heartbeat must have a rebalance timeout"
	case r.Topics == nil || len(r.Topics) > 0:
		return "the first heartbeat must have an empty list of partitions"
	case r.SubscribedTopicNames == nil && r.SubscribedTopicRegex == nil:
		return "the first heartbeat must have topics or a regular expression"
	}
	return ""
}

func (c *conn) consumerGroupHeartbeat(ctx context.Context, r *kmsg.ConsumerGroupHeartbeatRequest) kmsg.Response {
	if flaw := heartbeatFlaw(r); flaw != "" {
		return &kmsg.ConsumerGroupHeartbeatResponse{ErrorCode: kerr.InvalidRequest.Code, ErrorMessage: &flaw}
	}
	none := new("")
	beat := service.Heartbeat{Member: r.MemberID, Epoch: group.Generation(r.MemberEpoch), Regex: r.SubscribedTopicRegex, Profile: group.KafkaProfile{
		Instance: *cmp.Or(r.InstanceID, none), Client: c.clientID(), Rack: *cmp.Or(r.RackID, none), Names: r.SubscribedTopicNames,
		Assignor: group.Assignor(*cmp.Or(r.ServerAssignor, none)), ReleaseMS: max(r.RebalanceTimeoutMillis, 0),
	}}
	if r.Topics != nil {
		beat.Owned = make(map[group.PartitionByID]bool)
	}
	for _, t := range r.Topics {
		digits := hex.EncodeToString(t.TopicID[:])
		for _, id := range t.Partitions {
			beat.Owned[group.PartitionByID{TopicID: digits, ID: partition.ID(id)}] = true
		}
	}
	a, err := c.client.ConsumerHeartbeat(ctx, group.FromKafka(r.Group), beat)
	if err != nil {
		return &kmsg.ConsumerGroupHeartbeatResponse{ErrorCode: c.heartbeatCode(err), ErrorMessage: message(err)}
	}
	res := &kmsg.ConsumerGroupHeartbeatResponse{MemberID: &a.Member, MemberEpoch: int32(a.Epoch)}
	if a.Epoch < 0 {
		return res
	}
	res.HeartbeatIntervalMillis = int32(a.Interval.Milliseconds())
	if beat.Epoch == group.JoinEpoch {
		res.HeartbeatIntervalMillis = firstHeartbeatMS
	}
	res.Assignment = &kmsg.ConsumerGroupHeartbeatResponseAssignment{}
	for _, t := range a.Assignment {
		res.Assignment.Topics = append(res.Assignment.Topics,
			kmsg.ConsumerGroupHeartbeatResponseAssignmentTopic{TopicID: topicID(t.ID), Partitions: t.Partitions})
	}
	return res
}

func (c *conn) consumerGroupDescribe(ctx context.Context, r *kmsg.ConsumerGroupDescribeRequest) kmsg.Response {
	res := kmsg.NewPtrConsumerGroupDescribeResponse()
	seen := make(map[string]bool)
	for _, id := range r.Groups {
		if seen[id] { // a short request must not cause a huge response
			continue
		}
		seen[id] = true
		name := group.FromKafka(id)
		d, err := c.client.DescribeConsumerGroup(ctx, name)
		g := describedGroup(&d)
		g.Group = id
		g.ErrorCode = c.groupCode(classicgroup.OK, err, kerr.GroupIDNotFound)
		g.ErrorMessage = message(err)
		if r.IncludeAuthorizedOperations && err == nil {
			g.AuthorizedOperations = c.groupOperations(name)
		}
		res.Groups = append(res.Groups, g)
	}
	return res
}

func describedGroup(d *service.ConsumerGroup) kmsg.ConsumerGroupDescribeResponseGroup {
	const assignedByServer = 1 // the type of a member
	g := kmsg.NewConsumerGroupDescribeResponseGroup()
	g.State = d.State
	g.Epoch = int32(d.Epoch)
	g.AssignmentEpoch = g.Epoch
	g.AssignorName = string(d.Assignor)
	for _, m := range d.Members {
		host, _, _ := net.SplitHostPort(m.Address) // empty without an address
		g.Members = append(g.Members, kmsg.ConsumerGroupDescribeResponseGroupMember{
			MemberID: m.ID, InstanceID: nullable(m.Instance), RackID: nullable(m.Rack), MemberEpoch: int32(m.Epoch), MemberType: assignedByServer,
			ClientID: m.Client, ClientHost: "/" + host, SubscribedTopics: m.Names, SubscribedTopicRegex: new(m.Regex),
			Assignment: describedAssignment(m.Assignment), TargetAssignment: describedAssignment(m.Target),
		})
	}
	return g
}

func describedAssignment(all []group.TopicPartitions) (a kmsg.Assignment) {
	for _, t := range all {
		a.TopicPartitions = append(a.TopicPartitions, kmsg.AssignmentTopicPartition{TopicID: topicID(t.ID), Topic: t.Name, Partitions: t.Partitions})
	}
	return a
}

// withoutEpochs returns the outcome for a request whose version has no STALE_MEMBER_EPOCH.
func withoutEpochs(outcome classicgroup.Code) classicgroup.Code {
	if outcome == classicgroup.StaleEpoch {
		return classicgroup.IllegalGeneration
	}
	return outcome
}
