package admin

import (
	"context"
	"errors"
	"fmt"

	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/timestamp"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
)

// Offsets holds the offsets of one position in partitions of a topic.
type Offsets struct {
	Topic      string   `json:"topic"`
	Partitions []Offset `json:"partitions"`
}

// Offset is a position in one partition. Unknown offsets are -1.
type Offset struct {
	Partition     partition.ID     `json:"partition"`
	Offset        record.Offset    `json:"offset"`
	Timestamp     *timestamp.Milli `json:"timestamp"` // time of the record at the offset; null if there is no record yet
	LogStart      record.Offset    `json:"log_start"`
	HighWatermark record.Offset    `json:"high_watermark"`
	Error         errcode.Code     `json:"error,omitempty"`
}

// Offsets resolves the position in addr, by default the end, in its partition or in all. For a
// recorded subject, they are offsets in the topic that records it. nowMS is the time to which
// relative positions refer, in milliseconds since the epoch.
func (s *Service) Offsets(ctx context.Context, addr *address.Address, nowMS int64) (Offsets, *errcode.Error) {
	source, err := s.Source(addr.Topic)
	if err != nil {
		return Offsets{}, err
	}
	t := source.Topic
	if source.subject != "" && addr.Partition == partition.None && addr.Position.Kind == address.None {
		// Earlier clients ask this after a reconnect. They would read the whole log for a live subscription.
		return Offsets{}, errcode.New(errcode.UnknownTopic, fmt.Sprintf("%s is a live subject, which topic %s records", clip(addr.Topic), t.Meta.Name),
			fmt.Sprintf("add a position, such as %s@latest", clip(addr.Topic)))
	}
	first, last := addr.Partition, addr.Partition
	if addr.Partition == partition.None {
		first, last = 0, partition.ID(t.Meta.Partitions-1)
	}
	all := Offsets{Topic: t.Meta.Name}
	for id := first; id <= last; id++ {
		p, err := t.Partition(id)
		if err != nil && addr.Partition != partition.None {
			return Offsets{}, err
		}
		if err != nil {
			all.Partitions = append(all.Partitions, Offset{Partition: id, Offset: -1, LogStart: -1, HighWatermark: -1, Error: err.Code})
			continue
		}
		all.Partitions = append(all.Partitions, resolve(ctx, source, p, addr.Position, nowMS))
	}
	return all, nil
}

func resolve(ctx context.Context, from Source, p *commitlog.Partition, pos address.Position, nowMS int64) Offset {
	cur, err := from.Cursor(ctx, p, pos, address.Latest, nowMS)
	o := Offset{Partition: p.Name.ID, Offset: -1, LogStart: p.Log().Stats().LogStart, HighWatermark: p.HighWatermark()}
	if err != nil {
		o.Error = err.Code
		return o
	}
	o.Offset = cur.Offset()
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
