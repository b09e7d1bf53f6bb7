package kafka

import (
	"cmp"
	"context"
	"errors"
	"net"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/classicgroup"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// shareHeartbeatFlaw returns the rule of the protocol that a request breaks, or "".
func shareHeartbeatFlaw(r *kmsg.ShareGroupHeartbeatRequest) string {
	switch epoch := group.Generation(r.MemberEpoch); {
	case r.MemberID == "":
		return "the member id must not be empty"
	case r.RackID != nil && *r.RackID == "":
		return "the rack id must not be empty"
	case epoch < group.LeaveEpoch:
		return "the member epoch must be at least -1"
	case epoch == group.JoinEpoch && len(r.SubscribedTopicNames) == 0:
		return "the first heartbeat must have topics"
	}
	return ""
}

func (c *conn) shareGroupHeartbeat(ctx context.Context, r *kmsg.ShareGroupHeartbeatRequest) kmsg.Response {
	if flaw := shareHeartbeatFlaw(r); flaw != "" {
		return &kmsg.ShareGroupHeartbeatResponse{ErrorCode: kerr.InvalidRequest.Code, ErrorMessage: &flaw}
	}
	a, err := c.client.ShareHeartbeat(ctx, group.FromKafka(r.GroupID), service.Heartbeat{
		Member: r.MemberID, Epoch: group.Generation(r.MemberEpoch),
		Profile: group.KafkaProfile{Client: c.clientID(), Rack: *cmp.Or(r.RackID, new("")), Names: r.SubscribedTopicNames},
	})
	switch {
	case err == nil:
	case errors.Is(err, group.ErrNoShareGroup):
		c.logGroupFailure(err) // franz-go retries silently
		return &kmsg.ShareGroupHeartbeatResponse{ErrorCode: kerr.GroupIDNotFound.Code, ErrorMessage: message(err)}
	default:
		return &kmsg.ShareGroupHeartbeatResponse{ErrorCode: c.heartbeatCode(err), ErrorMessage: message(err)}
	}
	res := &kmsg.ShareGroupHeartbeatResponse{MemberID: &a.Member, MemberEpoch: int32(a.Epoch)}
	if a.Epoch > 0 {
		res.HeartbeatIntervalMillis = int32(a.Interval.Milliseconds())
	}
	if a.Assignment != nil {
		res.Assignment = &kmsg.ShareGroupHeartbeatResponseAssignment{}
	}
	for _, t := range a.Assignment {
		res.Assignment.TopicPartitions = append(res.Assignment.TopicPartitions,
			kmsg.ShareGroupHeartbeatResponseAssignmentTopicPartition{TopicID: topicID(t.ID), Partitions: t.Partitions})
	}
	return res
}

// shareAdminCode returns the code for an error of an administrative request about a share group, or 0 for nil.
func (c *conn) shareAdminCode(err *errcode.Error) int16 {
	switch {
	case err == nil:
		return 0
	case errors.Is(err, service.ErrTopicDenied):
		return kerr.TopicAuthorizationFailed.Code
	case err.Code == errcode.BadSetting: // it is another kind of group
		return kerr.GroupIDNotFound.Code
	case err.Code == errcode.BadArgs, err.Code == errcode.OffsetOutOfRange, err.Code == errcode.TopicMirrored:
		return code(err)
	}
	return c.groupCode(classicgroup.OK, err, kerr.GroupIDNotFound)
}

func (c *conn) shareGroupDescribe(ctx context.Context, r *kmsg.ShareGroupDescribeRequest) kmsg.Response {
	res := kmsg.NewPtrShareGroupDescribeResponse()
	seen := make(map[string]bool)
	for _, id := range r.GroupIDs {
		if seen[id] { // a short request must not cause a huge response
			continue
		}
		seen[id] = true
		name := group.FromKafka(id)
		d, err := c.client.DescribeShareGroup(ctx, name)
		g := describedShareGroup(&d)
		g.GroupID = id
		g.ErrorCode = c.shareAdminCode(err)
		g.ErrorMessage = message(err)
		if err == nil {
			g.Assignor = "simple" // Kafka's only one
		}
		if r.IncludeAuthorizedOperations && err == nil {
			g.AuthorizedOperations = c.groupOperations(name)
		}
		res.Groups = append(res.Groups, g)
	}
	return res
}

func describedShareGroup(d *service.ConsumerGroup) kmsg.ShareGroupDescribeResponseGroup {
	g := kmsg.NewShareGroupDescribeResponseGroup()
	g.GroupState = d.State
	g.GroupEpoch = int32(d.Epoch)
	g.AssignmentEpoch = g.GroupEpoch
	for _, m := range d.Members {
		host, _, _ := net.SplitHostPort(m.Address) // empty without an address
		one := kmsg.ShareGroupDescribeResponseGroupMember{
			MemberID: m.ID, RackID: nullable(m.Rack), MemberEpoch: int32(m.Epoch), ClientID: m.Client, ClientHost: "/" + host, SubscribedTopicNames: m.Names,
		}
		for _, t := range m.Assignment {
			one.Assignment.TopicPartitions = append(one.Assignment.TopicPartitions,
				kmsg.ShareGroupDescribeResponseGroupMemberAssignmentTopicPartition{TopicID: topicID(t.ID), Topic: t.Name, Partitions: t.Partitions})
		}
		g.Members = append(g.Members, one)
	}
	return g
}

func (c *conn) describeShareGroupOffsets(ctx context.Context, r *kmsg.DescribeShareGroupOffsetsRequest) kmsg.Response {
	res := kmsg.NewPtrDescribeShareGroupOffsetsResponse()
	seen := make(map[string]bool)
	for _, asked := range r.Groups {
		if seen[asked.GroupID] {
			continue
		}
		seen[asked.GroupID] = true
		var parts []group.Partition
		if asked.Topics != nil {
			parts = []group.Partition{}
		}
		for _, t := range asked.Topics {
			for _, id := range t.Partitions {
				parts = append(parts, group.Partition{Topic: t.Topic, ID: partition.ID(id)})
			}
		}
		all, err := c.client.ShareOffsets(ctx, group.FromKafka(asked.GroupID), parts)
		g := kmsg.DescribeShareGroupOffsetsResponseGroup{GroupID: asked.GroupID, ErrorCode: c.shareAdminCode(err), ErrorMessage: message(err)}
		for i, o := range all {
			if i == 0 || o.Topic != all[i-1].Topic {
				g.Topics = append(g.Topics, kmsg.DescribeShareGroupOffsetsResponseGroupTopic{Topic: o.Topic, TopicID: topicID(o.TopicID)})
			}
			t := &g.Topics[len(g.Topics)-1]
			t.Partitions = append(t.Partitions, kmsg.DescribeShareGroupOffsetsResponseGroupTopicPartition{
				Partition: int32(o.ID), StartOffset: int64(o.Next), LeaderEpoch: int32(service.AnyEpoch), Lag: o.Lag,
				ErrorCode: code(o.Err), ErrorMessage: message(o.Err),
			})
		}
		res.Groups = append(res.Groups, g)
	}
	return res
}

func (c *conn) alterShareGroupOffsets(ctx context.Context, r *kmsg.AlterShareGroupOffsetsRequest) kmsg.Response {
	ask := service.AlterShareOffsets{Name: group.FromKafka(r.GroupID)}
	for _, t := range r.Topics {
		for _, p := range t.Partitions {
			at := group.Partition{Topic: t.Topic, ID: partition.ID(p.Partition)}
			ask.Offsets = append(ask.Offsets, service.Offset{Position: group.Position{Partition: at, Next: record.Offset(p.StartOffset)}})
		}
	}
	_, err := service.DoAs(ctx, c.client, "AlterShareGroupOffsets "+errcode.Clip(ask.Name), ask)
	res := &kmsg.AlterShareGroupOffsetsResponse{ErrorCode: c.shareAdminCode(err), ErrorMessage: message(err)}
	if err != nil {
		return res
	}
	for i, o := range ask.Offsets {
		if i == 0 || o.Topic != ask.Offsets[i-1].Topic {
			res.Topics = append(res.Topics, kmsg.AlterShareGroupOffsetsResponseTopic{Topic: o.Topic, TopicID: topicID(c.client.TopicID(o.Topic))})
		}
		t := &res.Topics[len(res.Topics)-1]
		t.Partitions = append(t.Partitions,
			kmsg.AlterShareGroupOffsetsResponseTopicPartition{Partition: int32(o.ID), ErrorCode: code(o.Err), ErrorMessage: message(o.Err)})
	}
	return res
}

func (c *conn) deleteShareGroupOffsets(ctx context.Context, r *kmsg.DeleteShareGroupOffsetsRequest) kmsg.Response {
	ask := service.DeleteShareOffsets{Name: group.FromKafka(r.GroupID), Topics: make([]service.Offset, len(r.Topics))}
	for i, t := range r.Topics {
		ask.Topics[i].Topic = t.Topic
	}
	_, err := service.DoAs(ctx, c.client, "DeleteShareGroupOffsets "+errcode.Clip(ask.Name), ask)
	res := &kmsg.DeleteShareGroupOffsetsResponse{ErrorCode: c.shareAdminCode(err), ErrorMessage: message(err)}
	if err != nil {
		return res
	}
	for _, o := range ask.Topics {
		t := kmsg.DeleteShareGroupOffsetsResponseTopic{Topic: o.Topic, ErrorCode: code(o.Err), ErrorMessage: message(o.Err)}
		if o.Err == nil {
			t.TopicID = topicID(c.client.TopicID(o.Topic))
		}
		res.Topics = append(res.Topics, t)
	}
	return res
}
