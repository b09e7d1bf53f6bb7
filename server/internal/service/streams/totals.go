package streams

import (
	"context"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator"
	"github.com/trunkline-mq/trunkline/server/internal/runningsum"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// sums has the totals of all streams. They apply only to clients from which no stream or consumer is hidden.
type sums struct {
	logs     broker.TopicSum // for Usage
	messages broker.TopicSum // for Totals
}

// The indexes of the counts in sums.
const (
	sumStreams = iota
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
	measure := func(t *broker.Topic) (runningsum.Counts, bool) {
		counts := runningsum.Counts{sumStreams: 1}
		online, fault := extents(ctx, t) // libraries ask before they create a store, which another stream's outage must not prevent
		for _, p := range online {
			counts[sumBytes] += p.bytes
		}
		return counts, fault == nil
	}
	var total runningsum.Counts
	if c.IsAdmin() {
		total = s.role.sums.logs.OfLogs(s.broker.Topics(), measure)
	} else {
		for _, name := range s.Topics(c, "") {
			if t := s.broker.Topics().Lookup([]byte(name)); t != nil {
				counts, _ := measure(t)
				total.Add(counts)
			}
		}
	}
	u := Usage{Streams: int(total[sumStreams]), Bytes: total[sumBytes]}
	if groups, ok := s.countGroups(c); ok {
		u.Consumers = groups.Scoped
		return u, nil
	}
	all, err := service.DoStep(ctx, c, request.ListGroups{})
	for _, g := range all.Groups {
		if strings.Contains(g.Name, ":") {
			u.Consumers++
		}
	}
	return u, faultOf(err)
}

// countGroups returns the counts of the coordinator, if that has all groups and the client may describe them.
func (s *Service) countGroups(c *service.Client) (_ coordinator.GroupCounts, ok bool) {
	if !c.IsAdmin() || s.broker.InCluster() || len(s.role.opt.Groups.Partitions()) > 1 {
		return coordinator.GroupCounts{}, false
	}
	return s.groups.CountGroups()
}

// Totals are the sums of the states of all streams.
type Totals struct {
	Streams, Consumers int
	Messages, Bytes    int64
	MemoryBytes        int64 // the part of Bytes in streams with memory storage
	IsEstimate         bool  // see StreamState
}

// Totals visits only the streams that have changed. It returns false if the caller must describe each stream instead: in
// a cluster, for a client that is no administrator, and while a stream or the consumers are unavailable.
func (s *Service) Totals(ctx context.Context, c *service.Client) (_ Totals, ok bool) {
	groups, ok := s.countGroups(c)
	if !ok {
		return Totals{}, false
	}
	total := s.role.sums.messages.OfLogs(s.broker.Topics(), func(t *broker.Topic) (counts runningsum.Counts, isLasting bool) {
		if ok { // otherwise an outage could delay each stream
			ctx, cancel := context.WithTimeout(ctx, refreshTime)
			defer cancel()
			var fault *Fault
			counts, isLasting, fault = s.countMessages(ctx, t)
			ok = fault == nil && ctx.Err() == nil
		}
		return counts, isLasting && ok
	})
	return Totals{
		Streams: int(total[sumStreams]), Consumers: groups.Consumers, Messages: total[sumMessages], Bytes: total[sumBytes],
		MemoryBytes: total[sumMemoryBytes], IsEstimate: total[sumEstimates] > 0,
	}, ok
}

// countMessages measures a stream for Totals. The counts are lasting if only a change of the logs can change them.
func (s *Service) countMessages(ctx context.Context, t *broker.Topic) (counts runningsum.Counts, isLasting bool, _ *Fault) {
	isLasting = s.applyLimits(ctx, t)
	all, fault := extents(ctx, t)
	if fault != nil {
		return counts, false, fault
	}
	counts[sumStreams] = 1
	for _, p := range all {
		bytes := s.usage(ctx, t, &p).Bytes
		counts[sumBytes] += bytes
		counts[sumMessages] += p.log.Removed().Live(min(p.start, p.end), p.end)
		mayHaveFailed := len(t.Meta.Stream) > 0 && bytes > 0 && bytes == p.bytes // usage then returns the size of the log
		isLasting = isLasting && !mayHaveFailed
	}
	if t.Set.Stream.Config.Storage == "memory" {
		counts[sumMemoryBytes] = counts[sumBytes]
	}
	if t.Set.UsesCompaction && counts[sumMessages] > 0 {
		counts[sumEstimates] = 1
	}
	hasJobs := isQueue(t) && counts[sumMessages] > 0 // an acknowledgement changes no log until the limits are applied
	return counts, isLasting && !hasJobs, nil
}
