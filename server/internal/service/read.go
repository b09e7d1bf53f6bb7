package service

import (
	"context"
	"fmt"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
	"github.com/trunkline-mq/trunkline/server/internal/log/subjectindex"
	"github.com/trunkline-mq/trunkline/server/internal/service/handle"
	"github.com/trunkline-mq/trunkline/server/internal/service/topiccursor"
)

// Read returns a cursor for each partition that an address selects, in ascending order. Without a position they begin at
// the first record. Relative positions refer to nowMS.
func (c *Client) Read(ctx context.Context, addr *address.Address, nowMS int64) (all []handle.Cursor, _ *errcode.Error) {
	from, err := c.source(Consume, addr.Topic)
	if err != nil && err.Code == errcode.UnknownTopic && (address.IsLive(addr.Topic, c.svc.opt.LiveSubjects) || !address.IsPlain(addr.Topic)) {
		err = errcode.New(errcode.NotSupported, fmt.Sprintf("%q is a live subject: nothing of it is stored", errcode.Clip(addr.Topic)),
			"SUB it before it is published to, or name a topic")
	}
	if err != nil {
		return nil, err
	}
	for id, last := topiccursor.PartitionRange(from.topic, addr); id <= last; id++ {
		p, err := from.topic.Partition(id)
		if err != nil {
			return nil, err
		}
		cur, err := from.cursor(ctx, p, addr.Position, address.Earliest, nowMS)
		if err != nil {
			return nil, err
		}
		all = append(all, handle.Cursor(cur))
	}
	return all, nil
}

// source is what the name in an address means to a reader: a topic, or some of the subjects that a topic records.
type source struct {
	topic    *broker.Topic
	subject  string // a subject or a pattern; empty: all records of the topic
	subjects *subjectindex.Set
}

// source finds the records of a name. It returns UNKNOWN_TOPIC for a subject that no topic records.
func (c *Caller) source(action Action, name []byte) (source, *errcode.Error) {
	if err := c.authorizeRead(action, string(name)); err != nil {
		return source{}, err
	}
	if t := c.broker.Topics().Lookup(name); t != nil && (action != Consume || !address.IsLive(name, c.svc.opt.LiveSubjects)) {
		return source{topic: t}, nil
	}
	found := c.broker.Topics().Recorders(string(name))
	switch {
	case len(found) == 1:
		return source{found[0], string(name), c.svc.opt.Subjects}, c.AuthorizeFound(action, string(name), found[0])
	case len(found) > 1:
		return source{}, errcode.New(errcode.NotSupported,
			fmt.Sprintf("%s matches subjects of the topics %s and %s", errcode.Clip(name), c.mention(found[0]), c.mention(found[1])),
			"name subjects of one topic")
	case address.HasWildcard(name):
		return source{}, errcode.New(errcode.NotSupported, fmt.Sprintf("no topic records subjects that match %s", errcode.Clip(name)), "name one topic")
	}
	if err := c.broker.Topics().CheckRestoring(string(name)); err != nil {
		return source{}, err
	}
	return source{}, request.UnknownTopic(name)
}

// filter returns a filter for the records of a partition, or nil if the source has all of them.
func (s source) filter(p *commitlog.Partition) cursor.Filter {
	if s.subject == "" {
		return nil
	}
	return s.subjects.Of(p).NewReader([]string{s.subject})
}

// cursor returns a cursor at a position of a partition. fallback stands for a missing position.
func (s source) cursor(ctx context.Context, p *commitlog.Partition, pos address.Position,
	fallback address.PositionKind, nowMS int64) (cursor.Cursor, *errcode.Error) {
	off, err := cursor.Seek(ctx, p, pos, fallback, nowMS)
	if err != nil {
		return cursor.Cursor{}, err
	}
	cur := cursor.New(p, off)
	cur.Select(s.filter(p))
	if pos.Kind == address.LastN {
		err = cur.SeekNewest(ctx, pos.N)
	}
	return cur, err
}
