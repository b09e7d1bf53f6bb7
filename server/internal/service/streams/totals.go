package streams

import (
	"context"
	"slices"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/runningsum"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// sums has the totals of streams.
type sums struct {
	topics   broker.TopicSums // see countTopics
	logs     broker.TopicSums // the sizes of the logs that this broker leads
	messages broker.TopicSums // the messages in these logs
	lagging  broker.TopicSums // see hasLaggingReplica
}

// The indexes of the counts in sums.
const (
	sumChecksum = iota // see checksumOf
	sumStreams
	sumHosted // streams with a replica on this broker
	sumLed
	sumBytes
	sumMemoryBytes
	sumMessages
	sumEstimates
)

// Usage counts what a client may describe.
type Usage struct {
	Streams, Consumers int
	Bytes              int64
}

// Usage counts the streams and consumers, and the bytes of the partitions that are online.
func (s *Service) Usage(ctx context.Context, c *service.Client) (Usage, *Fault) {
	topics := s.role.countTopics(c)
	_, all := s.gatherShares(ctx, c, false)
	u := Usage{Streams: int(topics[sumStreams]), Consumers: all.Groups, Bytes: all.Bytes}
	if s.broker.InCluster() && all.Checksum != topics[sumChecksum] {
		u.Bytes = s.recountBytes(ctx, c)
	}
	if s.hasAllGroups(&all) {
		return u, nil
	}
	u.Consumers = 0
	list, err := service.DoStep(ctx, c, request.ListGroups{})
	for _, g := range list.Groups {
		if strings.Contains(g.Name, ":") {
			u.Consumers++
		}
	}
	return u, faultOf(err)
}

// recountBytes asks the leader of each partition for its size.
func (s *Service) recountBytes(ctx context.Context, c *service.Client) (bytes int64) {
	for _, name := range s.Topics(c, "") {
		t := s.broker.Topics().Lookup([]byte(name))
		if t == nil {
			continue
		}
		online, _ := extents(ctx, t) // libraries ask before they create a store, which another stream's outage must not prevent
		for _, p := range online {
			bytes += p.bytes
		}
	}
	return bytes
}

// Totals are the sums of the states of the streams that a client may describe. Except for StreamsLed and ConsumersLed, they
// count only the streams and partitions with a replica on this broker.
type Totals struct {
	Streams, Consumers       int
	StreamsLed, ConsumersLed int
	Messages, Bytes          int64
	MemoryBytes              int64 // the part of Bytes in streams with memory storage
	IsEstimate               bool  // see StreamState
}

// Totals visits only the streams that have changed. It returns false if the caller must describe each stream instead,
// because a stream or some consumers are unavailable, or a leader has an earlier version.
func (s *Service) Totals(ctx context.Context, c *service.Client) (_ Totals, ok bool) {
	topics := s.role.countTopics(c)
	own, all := s.gatherShares(ctx, c, true)
	return Totals{
		Streams: int(topics[sumHosted]), StreamsLed: int(topics[sumLed]), Consumers: all.Consumers, ConsumersLed: own.consumersLed,
		Messages: all.Messages, Bytes: all.Bytes, MemoryBytes: all.MemoryBytes, IsEstimate: all.IsEstimate,
	}, all.Checksum == topics[sumChecksum] && s.hasAllGroups(&all)
}

// countTopics counts the streams that a client may describe, and computes the checksum of all their partitions.
func (r *Role) countTopics(c *service.Client) runningsum.Counts {
	self := r.opt.Broker.ID()
	return r.sums.topics.OfTopics(r.opt.Broker.Topics(), broker.Scope{View: c.View()}, func(t *broker.Topic) runningsum.Counts {
		counts := runningsum.Counts{sumStreams: 1}
		for id := range partition.ID(t.Meta.Partitions) {
			counts[sumChecksum] += checksumOf(t, id)
		}
		if t.HasAnyReplica(self) {
			counts[sumHosted] = 1
		}
		if t.IsLedBy(0, self) {
			counts[sumLed] = 1
		}
		return counts
	})
}

// hasLaggingReplica reports whether Topic.Lagging names a broker for any partition.
func (r *Role) hasLaggingReplica(id int32) bool {
	total := r.sums.lagging.OfTopics(r.opt.Broker.Topics(), broker.Scope{Broker: id}, func(t *broker.Topic) (counts runningsum.Counts) {
		for partition := range int(t.Meta.Partitions) {
			if slices.Contains(t.Lagging(partition), id) {
				counts[sumStreams] = 1
			}
		}
		return counts
	})
	return total[sumStreams] > 0
}
