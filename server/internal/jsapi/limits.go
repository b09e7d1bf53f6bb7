package jsapi

import (
	"context"
	"strconv"
	"time"

	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/cursor"
	"github.com/trunkline-mq/trunkline/server/internal/groups"
)

// limitsEvery is how often streams with limits of their own are checked.
const limitsEvery = 250 * time.Millisecond

// limitsRetry is the pause after the limits of a stream could not be applied.
const limitsRetry = 2 * time.Second

// keepLimits deletes what JetStream's limits say, and topics do not do by themselves: the messages beyond max_msgs, and
// those that all consumers of a workqueue or interest stream have acknowledged.
func (s *Service) keepLimits() {
	tick := time.NewTicker(limitsEvery)
	defer tick.Stop()
	var limited []*broker.Topic
	checked := make(map[string]string)    // what the limits depend on, by topic id
	retryAt := make(map[string]time.Time) // after a failure, by topic id
	for version := uint64(0); ; {
		if now := s.Broker.Version() + 1; now != version {
			version, limited = now, limited[:0]
			clear(checked)
			clear(retryAt)
			for _, t := range s.Broker.Topics() {
				if len(t.Meta.Stream) > 0 && hasLimits(stored(t).Config) {
					limited = append(limited, t)
				}
			}
		}
		for _, t := range limited {
			switch state := s.limitState(t); {
			case checked[t.Meta.ID] == state || time.Now().Before(retryAt[t.Meta.ID]):
			case s.applyLimits(s.ctx, t):
				checked[t.Meta.ID] = state
			default:
				retryAt[t.Meta.ID] = time.Now().Add(limitsRetry)
			}
		}
		select {
		case <-tick.C:
		case <-s.ctx.Done():
			return
		}
	}
}

func hasLimits(c streamConfig) bool {
	return c.MaxMsgs > 0 || c.Retention != "" && c.Retention != retentionLimits
}

// limitState returns a text that differs after a change of what the limits of a stream depend on.
func (s *Service) limitState(t *broker.Topic) string {
	if s.Broker.InCluster() { // other leaders report new records only to readers
		ctx, cancel := context.WithTimeout(s.ctx, limitsEvery)
		defer cancel()
		t.RefreshAll(ctx)
	}
	state := strconv.AppendUint(nil, s.Groups.Changes(), 36)
	for id := range partition.ID(t.Meta.Partitions) {
		if p, _ := t.Open(id); p != nil {
			state = strconv.AppendInt(append(state, ' '), int64(p.HighWatermark()), 36)
		}
	}
	return string(state)
}

// applyLimits deletes the messages of one stream that its limits do not allow. It returns false if it must be
// retried, for example because the leader of a partition or of the groups is changing.
func (s *Service) applyLimits(ctx context.Context, t *broker.Topic) (done bool) {
	if len(t.Meta.Stream) == 0 {
		return true
	}
	c := stored(t).Config
	if !hasLimits(c) {
		return true
	}
	done = true
	for _, p := range extents(ctx, t) {
		to := p.start
		if c.MaxMsgs > 0 {
			to = max(to, p.end-record.Offset(max(c.MaxMsgs/int64(t.Meta.Partitions), 1)))
		}
		if c.Retention != retentionLimits {
			floor, ok := s.Groups.FloorOf(group.Partition{Topic: t.Meta.Name, ID: p.log.Name.ID})
			switch {
			case !ok || floor.None && c.Retention == retentionWork:
			case floor.None:
				to = p.end
			case c.Retention == retentionWork && floor.Patterns != nil:
				to = max(to, s.taken(ctx, t, p, floor))
			default:
				to = max(to, floor.Offset)
			}
		}
		if to <= p.start {
			continue
		}
		if p.log.IsReplicated() && p.log.Down() != nil {
			done = false
			continue
		}
		// A former coordinator lacks the consumers that were created since.
		if c.Retention != retentionLimits && s.Groups.Confirm(ctx) != nil {
			return false
		}
		if _, err := s.Broker.Trim(ctx, p.log, min(to, p.end)); err != nil && ctx.Err() == nil {
			s.Logger.Warn("messages beyond the limits of a stream were not deleted; will retry", "stream", t.Meta.Name, "err", err)
			done = false
		}
	}
	return done
}

// taken returns the first offset below the floor whose subject no consumer gets. A work queue keeps it until there is
// one. If there is no such record, it returns the floor.
func (s *Service) taken(ctx context.Context, t *broker.Topic, p extent, floor groups.Floor) record.Offset {
	from := cursor.New(p.log, p.start)
	defer from.Release()
	var r record.Record
	for {
		off, ok, err := from.Record(ctx, min(floor.Offset, p.end), &r)
		switch {
		case err != nil:
			return p.start
		case !ok:
			return floor.Offset
		case !group.MatchesAny(floor.Patterns, jetstream.Subject(&r, t.Meta.Name)):
			return off
		}
	}
}
