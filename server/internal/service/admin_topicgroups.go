package service

import (
	"context"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// topicGroupsMax limits the groups in an answer, because each needs a request to its coordinator.
const topicGroupsMax = 200

// GroupsOf returns the sorted names of the groups that read a topic, and that the client may describe.
func (m Monitor) GroupsOf(ctx context.Context, topic string) ([]string, *errcode.Error) {
	if err := m.Authorize(Describe, Topic(topic)); err != nil {
		return nil, err
	}
	t, err := m.existingTopic(topic)
	if err != nil {
		return nil, err
	}
	names, err := m.svc.opt.Groups.ReaderNames(ctx, []string{t.Meta.ID})
	return m.describableGroups(names), err
}

func (a topicAdmin) topicGroups(ctx context.Context, r request.TopicGroups) (answer.TopicGroups, *errcode.Error) {
	names, err := Monitor(a).GroupsOf(ctx, r.Name)
	all := answer.TopicGroups{Groups: []answer.TopicGroup{}, More: max(len(names)-topicGroupsMax, 0)}
	if err != nil {
		return all, err
	}
	for _, name := range names[:len(names)-all.More] {
		lag, err := typed[answer.Lag](Admin(a).Administer(ctx, Call{Request: request.GroupLag{Name: name}}))
		if err == nil {
			all.Groups = append(all.Groups, shareOf(r.Name, lag))
		} else if err.Code != errcode.UnknownGroup {
			return all, err
		}
	}
	return all, nil
}

// shareOf returns the part of a group's lag that concerns one topic.
func shareOf(topic string, lag answer.Lag) answer.TopicGroup {
	g := answer.TopicGroup{Name: lag.Name}
	members := make(map[string]bool)
	for _, m := range lag.MemberList {
		members[m.ID] = true
	}
	lacksAge := false
	for _, p := range lag.Partitions {
		if p.Topic != topic {
			continue
		}
		if p.Member != "" {
			members[p.Member] = true
		}
		if p.Lag == answer.Unknown {
			g.UnknownPartitions++
		}
		g.Lag += max(p.Lag, 0)
		g.IsEstimate = g.IsEstimate || p.IsEstimate
		g.LagSeconds = max(g.LagSeconds, p.LagSeconds)
		lacksAge = lacksAge || p.LagSeconds == answer.Unknown
	}
	if lacksAge && g.LagSeconds == 0 {
		g.LagSeconds = answer.Unknown
	}
	g.Members = len(members)
	return g
}
