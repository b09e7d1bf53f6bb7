package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/timestamp"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
	"github.com/trunkline-mq/trunkline/server/internal/service/topiccursor"
)

// offsets resolves a position in one partition or in all. For a recorded subject, they are offsets in its topic.
func (a topicAdmin) offsets(ctx context.Context, r request.Offsets) (answer.Offsets, *errcode.Error) {
	addr := &r.At
	nowMS := time.Now().UnixMilli()
	source, err := a.source(Describe, addr.Topic)
	if err != nil {
		return answer.Offsets{}, err
	}
	t := source.topic
	if source.subject != "" && addr.Partition == partition.None && addr.Position.Kind == address.None {
		// Earlier clients ask this after a reconnect. They would read the whole log for a live subscription.
		return answer.Offsets{},
			errcode.New(errcode.UnknownTopic, fmt.Sprintf("%s is a live subject, which topic %s records", errcode.Clip(addr.Topic), t.Meta.Name),
				fmt.Sprintf("add a position, such as %s@latest", errcode.Clip(addr.Topic)))
	}
	all := answer.Offsets{Topic: t.Meta.Name}
	ctx = tier.WithSharedWait(ctx)
	var peeker cursor.Peeker
	for id, last := topiccursor.PartitionRange(t, addr); id <= last; id++ {
		p, err := t.Partition(id)
		if err != nil && addr.Partition != partition.None {
			return answer.Offsets{}, err
		}
		if err != nil {
			all.Partitions = append(all.Partitions, answer.Offset{Partition: id, Offset: -1, LogStart: -1, HighWatermark: -1, Error: err.Code})
			continue
		}
		all.Partitions = append(all.Partitions, source.resolve(ctx, &peeker, p, addr.Position, nowMS))
	}
	return all, nil
}

func (s source) resolve(ctx context.Context, peeker *cursor.Peeker, p *commitlog.Partition, pos address.Position, nowMS int64) answer.Offset {
	cur, err := s.cursor(ctx, p, pos, address.Latest, nowMS)
	o := answer.Offset{Partition: p.Name.ID, Offset: -1, LogStart: p.Log().Stats().LogStart}
	o.HighWatermark, o.Delayed = p.Transactions().Delayed()
	if err != nil {
		o.Error = err.Code
		return o
	}
	if all, _ := s.topic.Truncations(p.Name.ID); len(all) > 0 {
		o.Truncations = &all
	}
	o.Offset = cur.Offset()
	o.Hidden = p.Transactions().Hidden(o.LogStart, min(o.Offset, o.HighWatermark))
	cur.Meter()
	defer cur.Release()
	var r record.Record
	ok, readErr := peeker.Peek(ctx, &cur, &r)
	var damage *logio.CorruptError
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

// trimTopic returns the new start of the log.
func (a topicAdmin) trimTopic(ctx context.Context, r request.TrimTopic) (address.Address, *errcode.Error) {
	t, fault := a.existingTopic(string(r.To.Topic))
	if fault != nil {
		return address.Address{}, fault
	}
	if r.ID != "" && r.ID != t.Meta.ID {
		return address.Address{}, request.UnknownTopic(t.Meta.Name)
	}
	if fault := t.Set.CheckWritable(t.Meta.Name); fault != nil {
		return address.Address{}, fault
	}
	p, fault := t.Partition(r.To.Partition)
	if fault != nil {
		return address.Address{}, fault
	}
	start, fault := trimTo(ctx, p, r.To.Position)
	if fault != nil {
		return address.Address{}, fault
	}
	r.To.Position = address.Position{Kind: address.Offset, N: int64(start)}
	return r.To, nil
}

// trimTo returns the new start of the log. It refuses an offset after the start of an open transaction. For other
// positions, it trims up to the transaction and returns an error.
func trimTo(ctx context.Context, p *commitlog.Partition, pos address.Position) (record.Offset, *errcode.Error) {
	pos.Kind = cmp.Or(pos.Kind, address.Latest)
	if fault := p.Refresh(ctx); fault != nil {
		return 0, fault
	}
	stable, delayed := p.Transactions().Delayed()
	to, fault := cursor.SeekBelow(ctx, p, pos, stable, time.Now().UnixMilli())
	if fault != nil {
		return 0, fault
	}
	if pos.Kind != address.Offset {
		to = min(to, stable)
	}
	start, err := broker.Trim(ctx, p, to)
	if err != nil {
		return 0, errcode.From(err, errcode.StorageUnavailable)
	}
	if pos.Kind != address.Offset && delayed > 0 && to == stable {
		return 0, broker.TrimStopped(p, stable)
	}
	return start, nil
}
