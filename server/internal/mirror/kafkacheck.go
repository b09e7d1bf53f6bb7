package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
)

func (k *kafkaSource) Survey(ctx context.Context, s *Survey) error {
	topics := k.topics
	sizes, err := k.topicSizes(ctx, topics)
	if err != nil {
		s.Notes = append(s.Notes, "the sizes are unknown; they need the permission Describe on the cluster: "+err.Error())
	}
	var readable []*SurveyedTopic
	for i := range s.Topics {
		d := &s.Topics[i]
		if err == nil {
			d.Bytes = sizes[d.Name]
		}
		if d.Error == "" && d.Partitions > 0 {
			readable = append(readable, d)
		}
	}
	Each(readable, func(d *SurveyedTopic) { d.fail(k.tryRead(ctx, d.Name, d.Source)) })
	if err := k.surveyUsers(ctx, s); err != nil {
		s.Notes = append(s.Notes, "the SCRAM users cannot be listed: "+err.Error())
	}
	if err := k.surveyACLs(ctx, s); err != nil {
		s.Notes = append(s.Notes, "the ACLs cannot be listed: "+err.Error())
	}
	slices.Sort(s.ACLs)
	slices.Sort(s.Users)
	s.Users = slices.Compact(s.Users)
	return k.surveyGroups(ctx, topics, s)
}

// tryRead fetches the oldest batch of the longest partition, which shows a missing permission or an old format.
func (k *kafkaSource) tryRead(ctx context.Context, name string, source *SourceTopic) error {
	t := &Topic{Local: mirroring.Copy{Name: name}, Source: source}
	for id := range source.Logs {
		t.Logs = append(t.Logs, &CopiedLog{Topic: t, ID: partition.ID(id)})
	}
	length := func(l *CopiedLog) record.Offset { return l.Source().End - l.Source().Start }
	longest := slices.MaxFunc(t.Logs, func(a, b *CopiedLog) int { return cmp.Compare(length(a), length(b)) })
	_, err := k.fetchBatch(ctx, longest, longest.Position())
	if errors.Is(err, kerr.OffsetOutOfRange) { // retention has just moved the start
		return nil
	}
	return err
}

// topicSizes returns the bytes that the leaders have.
func (k *kafkaSource) topicSizes(ctx context.Context, topics map[string]*kafkaTopic) (map[string]int64, error) {
	ctx, cancel := context.WithTimeout(ctx, SourceTimeout)
	defer cancel()
	sizes := make(map[string]int64)
	for _, shard := range k.client.RequestSharded(ctx, kmsg.NewPtrDescribeLogDirsRequest()) {
		if shard.Err != nil {
			return nil, shard.Err
		}
		response := shard.Resp.(*kmsg.DescribeLogDirsResponse)
		if len(response.Dirs) == 0 {
			return nil, cmp.Or(kerr.ErrorForCode(response.ErrorCode), errUnanswered)
		}
		for _, dir := range response.Dirs {
			for _, t := range dir.Topics {
				for _, p := range t.Partitions {
					if l := topics[t.Topic].logAt(p.Partition); l != nil && l.leader == shard.Meta.NodeID && !p.IsFuture {
						sizes[t.Topic] += p.Size
					}
				}
			}
		}
	}
	return sizes, nil
}

func (k *kafkaSource) surveyUsers(ctx context.Context, s *Survey) error {
	// An empty list also means all users. Kafka does not respond to a denied request with a null list.
	r := &kmsg.DescribeUserSCRAMCredentialsRequest{Users: []kmsg.DescribeUserSCRAMCredentialsRequestUser{}}
	response, err := ask[*kmsg.DescribeUserSCRAMCredentialsResponse](ctx, k.client, r)
	if err != nil {
		return err
	}
	for _, found := range response.Results {
		s.Users = append(s.Users, found.User)
	}
	return accessError(response.ErrorCode)
}

// accessError returns nil for a source without users or ACLs.
func accessError(code int16) error {
	if code == kerr.SecurityDisabled.Code {
		return nil
	}
	return kerr.ErrorForCode(code)
}

func (k *kafkaSource) surveyACLs(ctx context.Context, s *Survey) error {
	response, err := ask[*kmsg.DescribeACLsResponse](ctx, k.client, &kmsg.DescribeACLsRequest{
		ResourceType: kmsg.ACLResourceTypeAny, ResourcePatternType: kmsg.ACLResourcePatternTypeAny,
		Operation: kmsg.ACLOperationAny, PermissionType: kmsg.ACLPermissionTypeAny,
	})
	if err != nil {
		return err
	}
	for _, r := range response.Resources {
		for _, acl := range r.ACLs {
			s.ACLs = append(s.ACLs, fmt.Sprintf("%s: %s %s on %s %s (%s) from host %s",
				acl.Principal, acl.PermissionType, acl.Operation, r.ResourceType, r.ResourceName, r.ResourcePatternType, acl.Host))
			if user, ok := strings.CutPrefix(acl.Principal, "User:"); ok && user != "*" {
				s.Users = append(s.Users, user)
			}
		}
	}
	return accessError(response.ErrorCode)
}

// describeAgain returns the topics with their present ends, or nil. Ends that are older than a share group's lags would
// hide finished records while producers run.
func (k *kafkaSource) describeAgain(ctx context.Context) map[string]*kafkaTopic {
	first := k.topics
	defer func() { k.topics = first }()
	if _, err := k.Describe(ctx); err != nil {
		return nil // the numbers are reported as unknown
	}
	return k.topics
}

func (k *kafkaSource) surveyGroups(ctx context.Context, topics map[string]*kafkaTopic, s *Survey) error {
	groups, err := k.listGroups(ctx)
	var later map[string]*kafkaTopic
	if slices.ContainsFunc(slices.Collect(maps.Values(groups)), (*kafkaGroup).isShareGroup) {
		later = k.describeAgain(ctx)
	}
	for _, name := range slices.Sorted(maps.Keys(groups)) {
		g := groups[name]
		if g.share != nil && g.share.withheld != nil {
			s.Groups = append(s.Groups, SurveyedGroup{Name: name, Lag: -1, IsShare: true, Error: g.share.withheld.Error()})
		}
		for _, committed := range g.offsets {
			t := topics[committed.Topic]
			if t == nil || t.Err != nil {
				continue
			}
			d := SurveyedGroup{Name: name, Topic: committed.Topic}
			if err := g.check(committed.Topic, t); err != nil {
				d.Error = err.Error()
			}
			for _, p := range committed.Partitions {
				if err := kafkaError(p.ErrorCode, "Describe"); err != nil && !errors.Is(err, kerr.UnstableOffsetCommit) {
					d.Error = err.Error()
				}
				if l := t.logAt(p.Partition); l != nil && (hasOffset(p) || g.beginsAtFirst(committed)) {
					d.Lag += int64(max(l.End-max(l.Start, record.Offset(p.Offset)), 0))
				}
			}
			d.IsShare = g.share != nil
			if d.IsShare && d.Error == "" {
				d.Redelivered = new(g.share.finished(committed, later[committed.Topic]))
				d.Notes = append([]string{redeliveryNote(d.Topic, *d.Redelivered)}, g.shareWarnings(committed, t)...)
			}
			s.Groups = append(s.Groups, d)
		}
	}
	return err
}
