package service

import (
	"cmp"
	"context"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

func (a topicAdmin) listTiered(ctx context.Context, _ request.ListTiered) (answer.TieredTopics, *errcode.Error) {
	list, err := a.broker.Tiering().List(ctx)
	return list, metadataError(err)
}

func (a topicAdmin) attach(ctx context.Context, r request.Attach) (answer.TieredTopic, *errcode.Error) {
	needs := []Action{Create}
	if r.TakesOver {
		needs = append(needs, Alter)
	}
	if r.DiscardLocal {
		needs = append(needs, access.DeleteTopic)
	}
	a.AwaitFormed(ctx, MetadataWait)
	t, err := a.broker.Attachments().Attach(ctx, &r, func(name string, set *setting.Topic) *errcode.Error {
		if t := a.broker.Topics().Lookup([]byte(name)); r.TakesOver && t != nil && t.Meta.OriginTier != "" { // the history of the copy is deleted
			needs = append(needs, access.DeleteTopic)
		}
		for _, action := range needs {
			if err := a.Authorize(action, Topic(name)); err != nil {
				return err
			}
		}
		return cmp.Or(a.checkNewName(name), a.checkSubjects(set, nil))
	})
	fault := a.concealCollision(metadataError(err), cmp.Or(r.As, r.Source))
	if fault != nil && fault.Code == errcode.NameCollision {
		return t, errcode.New(fault.Code, fault.What,
			"a topic from object storage keeps its subjects, so change those of the other topic or use another cluster (--as "+
				"helps only if the name collides)")
	}
	return t, fault
}

func (a topicAdmin) releaseTopic(ctx context.Context, r request.Release) (answer.TieredTopic, *errcode.Error) {
	t, fault := a.topic(Alter, r.Topic)
	if fault != nil {
		return answer.TieredTopic{}, fault
	}
	released, err := a.broker.ReleaseTopic(ctx, t)
	return released, metadataError(err)
}
