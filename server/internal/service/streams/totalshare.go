package streams

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"slices"
	"sync"

	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/peer/call"
	"github.com/trunkline-mq/trunkline/server/internal/runningsum"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// callShare returns the asked broker's share of the totals.
var callShare = call.New[shareArgs, share](call.Service, "stream_totals")

type shareArgs struct {
	User   string `json:"user,omitempty"`
	Broker int32  `json:"broker"` // the sender
	// Messages selects the messages of the partitions of which the sender has a replica, instead of the sizes of all logs.
	Messages bool `json:"messages,omitempty"`
}

// share is the part of the totals that one broker leads or coordinates, or the sum of such parts. A broker learns of the
// changes of its own share only, so it keeps only that. During a failover, two brokers or none may count a partition, which
// Checksum and Coordinators reveal.
type share struct {
	Checksum    int64 `json:"checksum,omitempty"` // sum of checksumOf over the partitions that are online and were counted
	Bytes       int64 `json:"bytes,omitempty"`
	MemoryBytes int64 `json:"memory_bytes,omitempty"`
	Messages    int64 `json:"messages,omitempty"`
	IsEstimate  bool  `json:"estimate,omitempty"`

	Coordinators []partition.ID `json:"coordinators,omitempty"` // the coordinator partitions whose groups were counted
	Groups       int            `json:"groups,omitempty"`       // coordinator.GroupCounts.Scoped
	Consumers    int            `json:"consumers,omitempty"`    // coordinator.GroupCounts.Hosted
	consumersLed int            // coordinator.GroupCounts.Consumers; add leaves it out
}

func (s *share) add(other share) {
	s.Checksum += other.Checksum
	s.Bytes += other.Bytes
	s.MemoryBytes += other.MemoryBytes
	s.Messages += other.Messages
	s.IsEstimate = s.IsEstimate || other.IsEstimate
	s.Coordinators = append(s.Coordinators, other.Coordinators...)
	s.Groups += other.Groups
	s.Consumers += other.Consumers
}

// checksumOf returns a hash of a partition's identity. The hashes of two sets of partitions have the same sum only if the sets
// are equal, apart from a negligible chance.
func checksumOf(t *broker.Topic, id partition.ID) int64 {
	hash := sha256.Sum256(fmt.Append(nil, t.Meta.ID, "/", int(id)))
	return int64(binary.BigEndian.Uint64(hash[:]))
}

// hasAllGroups reports whether a sum of shares includes each coordinator partition once.
func (s *Service) hasAllGroups(all *share) bool {
	if !s.mayHaveGroups() {
		return true
	}
	var want []partition.ID
	for _, cp := range s.role.opt.Groups.Partitions() {
		want = append(want, cp.ID())
	}
	slices.Sort(all.Coordinators)
	return slices.Equal(all.Coordinators, want)
}

// gatherShares returns the share of this broker, and the sum of the shares of all brokers that answer.
func (s *Service) gatherShares(ctx context.Context, c *service.Client, messages bool) (own, all share) {
	b := s.broker
	args := shareArgs{User: c.Owner(), Broker: b.ID(), Messages: messages}
	var others []share
	var survey sync.WaitGroup
	if b.InCluster() {
		survey.Go(func() { others, _ = broker.Survey(ctx, b.Peers(), callShare, args) })
	}
	own = s.countShare(ctx, args)
	survey.Wait()
	for _, one := range append(others, own) {
		all.add(one)
	}
	return own, all
}

func (r *Role) serveShare(ctx context.Context, args shareArgs) (share, error) {
	return r.For("").countShare(ctx, args), nil
}

// countShare visits only the streams that have changed since the last call with these arguments.
func (s *Service) countShare(ctx context.Context, args shareArgs) share {
	scope := broker.Scope{View: s.role.opt.Service.View(args.User), Broker: args.Broker}
	var total runningsum.Counts
	if args.Messages {
		total = s.sumMessages(ctx, scope)
	} else {
		total = s.sumLogs(ctx, broker.Scope{View: scope.View, Broker: s.broker.ID()}) // all senders share this sum
	}
	own := share{
		Checksum: total[sumChecksum], Bytes: total[sumBytes], MemoryBytes: total[sumMemoryBytes], Messages: total[sumMessages],
		IsEstimate: total[sumEstimates] > 0,
	}
	for _, cp := range s.role.opt.Groups.Partitions() {
		if counts, isExact := cp.Current().CountGroups(scope); isExact {
			own.Coordinators = append(own.Coordinators, cp.ID())
			own.Groups += counts.Scoped
			own.Consumers += counts.Hosted
			own.consumersLed += counts.Consumers
		}
	}
	return own
}

// sumLogs adds up the sizes of the logs that this broker leads.
func (s *Service) sumLogs(ctx context.Context, scope broker.Scope) runningsum.Counts {
	return s.role.sums.logs.OfLogs(s.broker, scope, func(t *broker.Topic) (counts runningsum.Counts, isLasting bool) {
		led, isComplete := s.ledExtents(ctx, t)
		for _, p := range led {
			counts[sumBytes] += p.bytes
			if isComplete {
				counts[sumChecksum] += checksumOf(t, p.log.Name.ID)
			}
		}
		return counts, isComplete
	})
}

// sumMessages adds up the messages in the logs that this broker leads, and of which the scope's broker has a replica.
func (s *Service) sumMessages(ctx context.Context, scope broker.Scope) runningsum.Counts {
	hasFailed := false
	return s.role.sums.messages.OfLogs(s.broker, scope, func(t *broker.Topic) (runningsum.Counts, bool) {
		if hasFailed { // an outage could delay each stream
			return runningsum.Counts{}, false
		}
		ctx, cancel := context.WithTimeout(ctx, refreshTime)
		defer cancel()
		counts, isLasting, isComplete := s.countMessages(ctx, t, scope.Broker)
		hasFailed = !isComplete || ctx.Err() != nil
		if hasFailed {
			return runningsum.Counts{}, false
		}
		return counts, isLasting
	})
}

// countMessages measures a stream for sumMessages. The counts are lasting if only a change of the logs can change them.
func (s *Service) countMessages(ctx context.Context, t *broker.Topic, holder int32) (counts runningsum.Counts, isLasting, isComplete bool) {
	appliesLimits := !s.broker.InCluster() // in a cluster, the coordinator's next check changes the logs
	isLasting = !appliesLimits || s.applyLimits(ctx, t)
	led, isComplete := s.ledExtents(ctx, t)
	if !isComplete {
		return counts, false, false
	}
	for _, p := range led {
		counts[sumChecksum] += checksumOf(t, p.log.Name.ID)
		if !t.HasReplica(p.log.Name.ID, holder) {
			continue
		}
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
	hasJobs := appliesLimits && isQueue(t) && counts[sumMessages] > 0 // an acknowledgement changes no log until the limits are applied
	return counts, isLasting && !hasJobs, true
}

// ledExtents works like extents for the partitions that this broker leads. It returns false if some are not available.
func (s *Service) ledExtents(ctx context.Context, t *broker.Topic) (all []extent, isComplete bool) {
	if !s.broker.InCluster() {
		all, fault := extents(ctx, t)
		return all, fault == nil
	}
	ctx, cancel := context.WithTimeout(ctx, refreshTime)
	defer cancel()
	for id := range partition.ID(t.Meta.Partitions) {
		if !t.IsLedBy(id, s.broker.ID()) {
			continue
		}
		p, _ := t.Partition(id)
		leads := p != nil && !p.IsRemote() && p.HasLeader() && p.Down() == nil
		if !leads || p.AwaitReadable(ctx, -1) != nil { // it asks no follower, because a second leader spoils the checksum
			return nil, false
		}
		stats := p.Log().Stats()
		all = append(all, extent{log: p, start: stats.LogStart, end: p.ReadBound(), bytes: stats.Bytes})
	}
	return all, true
}
