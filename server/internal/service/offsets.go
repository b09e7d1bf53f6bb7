package service

import (
	"context"
	"errors"
	"fmt"

	"github.com/trunkline-mq/trunkline/internal/request"
	"github.com/trunkline-mq/trunkline/internal/request/answer"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/timestamp"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
	"github.com/trunkline-mq/trunkline/server/internal/service/topiccursor"
)

// Offsets resolves the position in addr, by default the end, in its partition or in all. For a
// recorded subject, they are offsets in the topic that records it. nowMS is the time to which
// relative positions refer, in milliseconds since the epoch.
func (c *Client) Offsets(ctx context.Context, addr *address.Address, nowMS int64) (answer.Offsets, *errcode.Error) {
	source, err := c.source(Describe, addr.Topic)
	if err != nil {
		return answer.Offsets{}, err
	}
	t := source.topic
	if source.subject != "" && addr.Partition == partition.None && addr.Position.Kind == address.None {
		// Earlier clients ask this after a reconnect. They would read the whole log for a live subscription.
		return answer.Offsets{}, errcode.New(errcode.UnknownTopic, fmt.Sprintf("%s is a live subject, which topic %s records", request.Clip(addr.Topic), t.Meta.Name),
			fmt.Sprintf("add a position, such as %s@latest", request.Clip(addr.Topic)))
	}
	all := answer.Offsets{Topic: t.Meta.Name}
	for id, last := topiccursor.PartitionRange(t, addr); id <= last; id++ {
		p, err := t.Partition(id)
		if err != nil && addr.Partition != partition.None {
			return answer.Offsets{}, err
		}
		if err != nil {
			all.Partitions = append(all.Partitions, answer.Offset{Partition: id, Offset: -1, LogStart: -1, HighWatermark: -1, Error: err.Code})
			continue
		}
		all.Partitions = append(all.Partitions, resolve(ctx, source, p, addr.Position, nowMS))
	}
	return all, nil
}

func resolve(ctx context.Context, from source, p *commitlog.Partition, pos address.Position, nowMS int64) answer.Offset {
	cur, err := from.cursor(ctx, p, pos, address.Latest, nowMS)
	o := answer.Offset{Partition: p.Name.ID, Offset: -1, LogStart: p.Log().Stats().LogStart, HighWatermark: p.HighWatermark()}
	if err != nil {
		o.Error = err.Code
		return o
	}
	o.Offset = cur.Offset()
	cur.Meter()
	defer cur.Release()
	var r record.Record
	_, ok, readErr := cur.Record(ctx, p.HighWatermark(), &r)
	var damage *logdir.CorruptError
	switch {
	case errors.As(readErr, &damage):
		o.Error = errcode.Corrupt
	case readErr != nil:
		o.Error = cursor.ReadFailed(p, readErr).Code
	case ok && r.Timestamp != timestamp.None:
		at := timestamp.Milli(r.Timestamp)
		o.Timestamp = &at
	}
	return o
}

// TrimTopic deletes the records of a partition below the position in addr, and returns the new start of its log. The
// address must have both. Relative positions refer to nowMS.
func (c *Client) TrimTopic(ctx context.Context, addr *address.Address, nowMS int64) (record.Offset, *errcode.Error) {
	t, fault := c.topic(Delete, string(addr.Topic))
	if fault != nil {
		return 0, fault
	}
	p, fault := t.Partition(addr.Partition)
	if fault != nil {
		return 0, fault
	}
	to, fault := cursor.Seek(ctx, p, addr.Position, address.Latest, nowMS)
	if fault != nil {
		return 0, fault
	}
	start, err := c.broker.Trim(ctx, p, to)
	if err != nil {
		return 0, errcode.From(err, errcode.StorageUnavailable)
	}
	return start, nil
}
