package kafka

import (
	"context"
	"net"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/classicgroup"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// Kafka's types of groups.
const classicType, consumerType, shareType = "classic", "consumer", "share"

func (c *conn) listGroups(ctx context.Context, r *kmsg.ListGroupsRequest) kmsg.Response {
	passes := func(filter []string, value string) bool {
		return len(filter) == 0 || slices.ContainsFunc(filter, func(one string) bool { return strings.EqualFold(strings.TrimSpace(one), value) })
	}
	all, err := c.client.ListKafkaGroups(ctx)
	res := &kmsg.ListGroupsResponse{ErrorCode: c.groupCode(classicgroup.OK, err, kerr.GroupIDNotFound)}
	if res.ErrorCode == kerr.NotCoordinator.Code { // clients repeat this request only after the other codes
		res.ErrorCode = kerr.CoordinatorLoadInProgress.Code
	}
	res.Groups = make([]kmsg.ListGroupsResponseGroup, 0, len(all))
	asksForShare := len(r.TypesFilter) > 0 && passes(r.TypesFilter, shareType)
	for i := range all {
		g := &all[i]
		one := kmsg.ListGroupsResponseGroup{Group: group.ToKafka(g.Name), ProtocolType: g.Type, GroupState: string(g.State), GroupType: classicType}
		if g.ConsumerState != "" {
			one.GroupState = g.ConsumerState
			one.GroupType = consumerType
		}
		if g.ShareState != "" && (!g.IsQueue || asksForShare) {
			one.GroupState = g.ShareState
			one.GroupType = shareType
			one.ProtocolType = shareType
		}
		if passes(r.StatesFilter, one.GroupState) && passes(r.TypesFilter, one.GroupType) {
			res.Groups = append(res.Groups, one)
		}
	}
	return res
}

func (c *conn) describeGroups(ctx context.Context, r *kmsg.DescribeGroupsRequest) kmsg.Response {
	res, seen := kmsg.NewPtrDescribeGroupsResponse(), make(map[string]bool)
	for _, id := range r.Groups {
		if seen[id] { // a short request must not cause a huge response
			continue
		}
		seen[id] = true
		name, g := group.FromKafka(id), kmsg.NewDescribeGroupsResponseGroup()
		v, err := c.client.DescribeKafkaGroup(ctx, name)
		if err != nil && (err.Code == errcode.UnknownGroup || err.Code == errcode.BadName) {
			v.State, err = "Dead", nil
		}
		g.Group, g.ErrorCode, g.State, g.ProtocolType = id, c.groupCode(classicgroup.OK, err, kerr.GroupIDNotFound), string(v.State), v.Type
		if r.IncludeAuthorizedOperations && err == nil {
			g.AuthorizedOperations = c.groupOperations(name)
		}
		if v.State == classicgroup.Stable {
			g.Protocol = v.Protocol
		}
		for _, m := range v.Members {
			host, _, _ := net.SplitHostPort(m.Address) // empty without an address
			one := kmsg.DescribeGroupsResponseGroupMember{MemberID: m.ID, InstanceID: nullable(m.Instance), ClientID: m.Client, ClientHost: "/" + host}
			if v.State == classicgroup.Stable {
				one.ProtocolMetadata, _ = m.Metadata(v.Protocol)
				one.MemberAssignment = m.Assignment
			}
			g.Members = append(g.Members, one)
		}
		res.Groups = append(res.Groups, g)
	}
	return res
}

func (c *conn) deleteGroups(ctx context.Context, r *kmsg.DeleteGroupsRequest) kmsg.Response {
	res := kmsg.NewPtrDeleteGroupsResponse()
	for _, id := range r.Groups {
		name := group.FromKafka(id)
		_, err := service.DoAs(ctx, c.client, "GROUP DELETE "+errcode.Clip(name), service.DeleteKafkaGroup{Name: name})
		res.Groups = append(res.Groups, kmsg.DeleteGroupsResponseGroup{Group: id, ErrorCode: c.groupCode(classicgroup.OK, err, kerr.GroupIDNotFound)})
	}
	return res
}
