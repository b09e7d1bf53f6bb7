package kafka

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/classicgroup"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// positionCode returns the code for an error that concerns one position.
func positionCode(err *errcode.Error) int16 {
	switch {
	case err == nil:
		return 0
	case err.Code == errcode.TooLarge:
		return kerr.OffsetMetadataTooLarge.Code
	case errors.Is(err, service.ErrNoRoom):
		return kerr.InvalidCommitOffsetSize.Code
	case err.Code == errcode.GroupActive:
		return kerr.GroupSubscribedToTopic.Code
	case err.Code == errcode.StorageUnavailable || err.Code == errcode.ShuttingDown: // consumers repeat no commit after the codes of Produce
		return kerr.CoordinatorNotAvailable.Code
	}
	return code(err)
}

func place(topic string, id int32) group.Partition {
	return group.Partition{Topic: topic, ID: partition.ID(id)}
}

func newOffset(at group.Partition, next int64, leaderEpoch int32, metadata *string) service.Offset {
	return service.Offset{
		Position: group.Position{Partition: at, Next: record.Offset(next)},
		Note:     group.Note{Metadata: *cmp.Or(metadata, new("")), ClientEpoch: new(record.Epoch(leaderEpoch))},
	}
}

func (c *conn) offsetCommit(ctx context.Context, r *kmsg.OffsetCommitRequest) kmsg.Response {
	var all []service.Offset
	for _, t := range r.Topics {
		for _, p := range t.Partitions {
			all = append(all, newOffset(place(t.Topic, p.Partition), p.Offset, p.LeaderEpoch, p.Metadata))
		}
	}
	outcome, err := c.client.CommitOffsets(ctx, group.FromKafka(r.Group), identity(r.MemberID, r.InstanceID), r.Generation, all)
	unknown := kerr.IllegalGeneration
	if r.Version >= 9 {
		unknown = kerr.GroupIDNotFound
	} else {
		outcome = withoutEpochs(outcome)
	}
	if i := slices.IndexFunc(all, func(o service.Offset) bool { return o.Err != nil && errors.Is(o.Err, service.ErrNoRoom) }); i >= 0 {
		c.logGroupFailure(all[i].Err)
	}
	shared, res := c.groupCode(outcome, err, unknown), kmsg.NewPtrOffsetCommitResponse()
	for _, t := range r.Topics {
		topic := kmsg.OffsetCommitResponseTopic{Topic: t.Topic}
		for _, p := range t.Partitions {
			topic.Partitions = append(topic.Partitions, kmsg.OffsetCommitResponseTopicPartition{
				Partition: p.Partition, ErrorCode: cmp.Or(positionCode(all[0].Err), shared),
			})
			all = all[1:]
		}
		res.Topics = append(res.Topics, topic)
	}
	return res
}

func (c *conn) offsetFetch(ctx context.Context, r *kmsg.OffsetFetchRequest) kmsg.Response {
	res, seen := kmsg.NewPtrOffsetFetchResponse(), make(map[string]bool)
	for _, g := range r.Groups {
		if seen[g.Group] { // a short request must not cause a huge response
			continue
		}
		seen[g.Group] = true
		if r.Version >= 9 && g.MemberID != nil && g.MemberEpoch > 0 {
			outcome, err := c.client.CheckMember(ctx, group.FromKafka(g.Group), *g.MemberID, g.MemberEpoch)
			if refusal := c.groupCode(outcome, err, kerr.GroupIDNotFound); refusal != 0 {
				res.Groups = append(res.Groups, kmsg.OffsetFetchResponseGroup{Group: g.Group, ErrorCode: refusal})
				continue
			}
		}
		asked := askedList(g.Topics == nil)
		for _, t := range g.Topics {
			asked = appendPlaces(asked, t.Topic, t.Partitions)
		}
		res.Groups = append(res.Groups, c.fetchOffsets(ctx, g.Group, asked, r.RequireStable))
	}
	if r.Version >= 8 {
		return res
	}
	asked := askedList(r.Topics == nil && r.Version >= 2)
	for _, t := range r.Topics {
		asked = appendPlaces(asked, t.Topic, t.Partitions)
	}
	g := c.fetchOffsets(ctx, r.Group, asked, r.RequireStable)
	if res.ErrorCode = g.ErrorCode; g.ErrorCode != 0 && r.Version < 2 { // it has no code for the whole request
		for _, p := range asked {
			appendOffset(&g, service.Offset{Position: group.Position{Partition: p, Next: service.NoOffset}}, g.ErrorCode)
		}
	}
	for _, t := range g.Topics {
		topic := kmsg.OffsetFetchResponseTopic{Topic: t.Topic}
		for _, p := range t.Partitions {
			topic.Partitions = append(topic.Partitions, kmsg.OffsetFetchResponseTopicPartition(p))
		}
		res.Topics = append(res.Topics, topic)
	}
	return res
}

// askedList returns an empty list, or nil for all partitions.
func askedList(all bool) []group.Partition {
	if all {
		return nil
	}
	return []group.Partition{}
}

func appendPlaces(all []group.Partition, topic string, ids []int32) []group.Partition {
	for _, id := range ids {
		all = append(all, place(topic, id))
	}
	return all
}

func (c *conn) fetchOffsets(ctx context.Context, id string, asked []group.Partition, requireStable bool) kmsg.OffsetFetchResponseGroup {
	all, err := c.client.FetchOffsets(ctx, group.FromKafka(id), asked)
	g := kmsg.OffsetFetchResponseGroup{Group: id, ErrorCode: c.groupCode(classicgroup.OK, err, kerr.GroupIDNotFound)}
	for _, o := range all {
		if o.IsPending && requireStable {
			appendOffset(&g, service.Offset{Position: group.Position{Partition: o.Partition, Next: service.NoOffset}}, kerr.UnstableOffsetCommit.Code)
			continue
		}
		appendOffset(&g, o, code(o.Err))
	}
	return g
}

func appendOffset(g *kmsg.OffsetFetchResponseGroup, o service.Offset, code int16) {
	if n := len(g.Topics); n == 0 || g.Topics[n-1].Topic != o.Topic {
		g.Topics = append(g.Topics, kmsg.OffsetFetchResponseGroupTopic{Topic: o.Topic})
	}
	t := &g.Topics[len(g.Topics)-1]
	t.Partitions = append(t.Partitions, kmsg.OffsetFetchResponseGroupTopicPartition{
		Partition: int32(o.ID), Offset: int64(o.Next), LeaderEpoch: int32(*cmp.Or(o.ClientEpoch, new(record.Epoch(-1)))),
		Metadata: new(o.Metadata), ErrorCode: code,
	})
}

func (c *conn) offsetDelete(ctx context.Context, r *kmsg.OffsetDeleteRequest) kmsg.Response {
	var all []service.Offset
	for _, t := range r.Topics {
		for _, p := range t.Partitions {
			all = append(all, service.Offset{Position: group.Position{Partition: place(t.Topic, p.Partition)}})
		}
	}
	name := group.FromKafka(r.Group)
	outcome, err := service.DoAs(ctx, c.client, "OffsetDelete "+errcode.Clip(name), service.DeleteOffsets{Name: name, Offsets: all})
	res := &kmsg.OffsetDeleteResponse{ErrorCode: c.groupCode(outcome, err, kerr.GroupIDNotFound)}
	if res.ErrorCode != 0 {
		return res
	}
	for _, t := range r.Topics {
		topic := kmsg.OffsetDeleteResponseTopic{Topic: t.Topic}
		for _, p := range t.Partitions {
			topic.Partitions = append(topic.Partitions, kmsg.OffsetDeleteResponseTopicPartition{Partition: p.Partition, ErrorCode: positionCode(all[0].Err)})
			all = all[1:]
		}
		res.Topics = append(res.Topics, topic)
	}
	return res
}
