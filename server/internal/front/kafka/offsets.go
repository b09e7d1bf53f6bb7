package kafka

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// The times in ListOffsets that stand for a position.
const (
	latest = -1 - iota
	earliest
	largestTime
	earliestLocal
	latestTiered
	earliestPendingUpload
)

// positionSince has the first version with each position.
var positionSince = map[int64]int16{latest: 0, earliest: 0, largestTime: 7, earliestLocal: 8, latestTiered: 9, earliestPendingUpload: 11}

// lookupsAtOnce limits the partitions of one request that wait for their followers together.
const lookupsAtOnce = 64

func (c *conn) listOffsets(ctx context.Context, r *kmsg.ListOffsetsRequest) kmsg.Response {
	res := &kmsg.ListOffsetsResponse{Topics: make([]kmsg.ListOffsetsResponseTopic, len(r.Topics))}
	asked := make(map[service.At]int)
	for _, t := range r.Topics {
		for _, p := range t.Partitions {
			asked[service.At{Topic: t.Topic, Partition: partition.ID(p.Partition)}]++
		}
	}
	ctx = service.WithSharedWait(ctx)
	var lookups []func()
	for i, t := range r.Topics {
		res.Topics[i] = kmsg.ListOffsetsResponseTopic{Topic: t.Topic, Partitions: make([]kmsg.ListOffsetsResponseTopicPartition, len(t.Partitions))}
		for j, p := range t.Partitions {
			at, out := service.At{Topic: t.Topic, Partition: partition.ID(p.Partition)}, &res.Topics[i].Partitions[j]
			switch *out = (kmsg.ListOffsetsResponseTopicPartition{Partition: p.Partition, Timestamp: -1, Offset: -1, LeaderEpoch: -1}); {
			case asked[at] > 1:
				out.ErrorCode = kerr.InvalidRequest.Code
			case p.Timestamp < earliestPendingUpload || r.Version < positionSince[p.Timestamp]:
				out.ErrorCode = kerr.UnsupportedVersion.Code
			default:
				at.Epoch = record.Epoch(p.CurrentLeaderEpoch)
				lookups = append(lookups, func() { out.ErrorCode = readCode(c.findOffset(ctx, at, p.Timestamp, r.IsolationLevel, out)) })
			}
		}
	}
	inParallel(len(lookups), lookupsAtOnce, func(i int) { c.guard(lookups[i]) })
	return res
}

// inParallel calls f(0) to f(n-1), at most limit at a time. The caller is one of the workers, and each worker makes many
// calls, because starting a goroutine costs more than a call that does not wait.
func inParallel(n, limit int, f func(i int)) {
	var taken atomic.Int64
	work := func() {
		for i := int(taken.Add(1)) - 1; i < n; i = int(taken.Add(1)) - 1 {
			f(i)
		}
	}
	var workers sync.WaitGroup
	for range min(n, limit) - 1 {
		workers.Go(work)
	}
	work()
	workers.Wait()
}

func (c *conn) findOffset(ctx context.Context, at service.At, ms int64, isolation int8, out *kmsg.ListOffsetsResponseTopicPartition) *errcode.Error {
	led, err := c.client.Lead(ctx, service.Describe, at)
	if err == nil {
		err = led.Refresh(ctx)
	}
	if err != nil {
		return err
	}
	end := led.End(isolation == readUncommitted)
	var off record.Offset
	switch ms {
	case latest:
		out.Offset, out.LeaderEpoch = int64(end), int32(led.Epoch)
		return nil
	case latestTiered:
		off, err = led.Uploaded()
		off--
	case earliestPendingUpload:
		off, err = led.Uploaded()
	case earliestLocal:
		off, err = led.LocalStart(ctx)
	case earliest:
		off, err = led.Start(ctx)
	case largestTime:
		off, out.Timestamp, err = led.Youngest(ctx, end)
	default:
		off, out.Timestamp, err = led.FirstSince(ctx, ms, end)
	}
	if err == nil && off >= 0 {
		out.Offset, out.LeaderEpoch = int64(off), int32(led.EpochOf(ctx, off))
	}
	return err
}

func (c *conn) offsetForLeaderEpoch(ctx context.Context, r *kmsg.OffsetForLeaderEpochRequest) kmsg.Response {
	res := kmsg.NewPtrOffsetForLeaderEpochResponse()
	for _, t := range r.Topics {
		topic := kmsg.OffsetForLeaderEpochResponseTopic{Topic: t.Topic}
		for _, p := range t.Partitions {
			epoch, end := record.Epoch(-1), record.Offset(-1)
			led, err := c.client.Lead(ctx, service.Describe,
				service.At{Topic: t.Topic, Partition: partition.ID(p.Partition), Epoch: record.Epoch(p.CurrentLeaderEpoch)})
			if err == nil {
				epoch, end, err = led.EndOf(ctx, record.Epoch(p.LeaderEpoch))
			}
			topic.Partitions = append(topic.Partitions, kmsg.OffsetForLeaderEpochResponseTopicPartition{
				ErrorCode: readCode(err), Partition: p.Partition, LeaderEpoch: int32(epoch), EndOffset: int64(end),
			})
		}
		res.Topics = append(res.Topics, topic)
	}
	return res
}
