package streams

import (
	"context"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
	"github.com/trunkline-mq/trunkline/server/internal/log/limits"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// StreamState counts the messages of a stream.
type StreamState struct {
	Messages    int64            `json:"messages"`
	Bytes       int64            `json:"bytes"`
	FirstSeq    uint64           `json:"first_seq"`
	FirstTime   time.Time        `json:"first_ts"`
	LastSeq     uint64           `json:"last_seq"`
	LastTime    time.Time        `json:"last_ts"`
	NumSubjects int              `json:"num_subjects,omitempty"`
	Subjects    map[string]int64 `json:"subjects,omitempty"`
	NumDeleted  int64            `json:"num_deleted,omitempty"` // between the first and the last sequence
	Deleted     []uint64         `json:"deleted,omitempty"`
	Consumers   int              `json:"consumer_count"`
	IsEstimate  bool             `json:"estimate,omitempty"` // Messages may include records that compaction has removed
}

// describeConfig describes a stream without its state.
func describeConfig(t *broker.Topic) StreamInfo {
	c := configOf(t)
	orElse(&c.Compression, "none") // the default is reported, but not stored
	return StreamInfo{Config: c, Created: stored(t).Created, Time: time.Now().UTC()}
}

// describeLogs describes a stream without its consumers.
func (s *Service) describeLogs(ctx context.Context, t *broker.Topic) (StreamInfo, *Fault) {
	info := describeConfig(t)
	info.Sources = s.describeSources(ctx, t) // first, so that the state includes what the lag does not
	all, fault := extents(ctx, t)
	if fault != nil {
		return info, fault
	}
	info.Cluster = s.clusterOf(ctx, t)
	state := &info.State
	var peeker cursor.Peeker
	for i, p := range all {
		usage := s.usage(ctx, t, &p)
		first := min(p.log.Removed().Next(p.start), p.end)
		live := p.log.Removed().Live(first, p.end)
		state.Messages, state.Bytes, state.NumDeleted = state.Messages+live, state.Bytes+usage.Bytes, state.NumDeleted+int64(p.end-first)-live
		if t.HasReplica(p.log.Name.ID, s.broker.ID()) {
			info.Local.Partitions++
			info.Local.Messages += live
			info.Local.Bytes += usage.Bytes
		}
		if t.Meta.Partitions == 1 {
			state.NumSubjects = max(usage.Subjects, 0)
		}
		if i == 0 && p.end > 0 {
			state.FirstSeq = jetstream.Sequence(0, first)
		}
		if p.end > 0 {
			state.LastSeq = max(state.LastSeq, jetstream.Sequence(p.log.Name.ID, p.end-1))
		}
		if at := s.role.tallies.timeAt(ctx, &peeker, p.log, first); !at.IsZero() && (state.FirstTime.IsZero() || at.Before(state.FirstTime)) {
			state.FirstTime = at
		}
		last := timeOf(usage.LastTime)
		if usage.LastTime == 0 {
			last = s.role.tallies.timeAt(ctx, &peeker, p.log, p.log.Removed().Last(first, p.end, 1))
		}
		if last.After(state.LastTime) {
			state.LastTime = last
		}
	}
	state.IsEstimate = t.Set.UsesCompaction && state.Messages > 0
	return info, nil
}

// usage returns the bytes of a partition's messages as JetStream counts them. If these are not known, it returns the size of
// the log. It may move the extent.
func (s *Service) usage(ctx context.Context, t *broker.Topic, p *extent) limits.Usage {
	ctx, cancel := context.WithTimeout(ctx, refreshTime)
	defer cancel()
	if t.Set.IsExact() && p.log.Down() == nil {
		if reply, err := p.log.Ask(ctx, commitlog.Question{Action: commitlog.AskUsage, IsRefreshed: p.isRefreshed}); err == nil {
			p.start, p.end = p.log.Log().LogStart(), p.log.ReadBound()
			return reply.Usage
		}
	} else if len(t.Meta.Stream) > 0 && p.bytes <= talliedBytesMax {
		if bytes, ok := s.role.tallies.count(ctx, t, p); ok {
			return limits.Usage{Bytes: bytes}
		}
	}
	return limits.Usage{Bytes: p.bytes}
}

const (
	// talliedBytesMax is the size of the largest log without limits that is read for the bytes of its messages.
	talliedBytesMax = 16 << 20
	talliesMax      = 1 << 14
)

// tallies has the sizes of small partitions without limits, whose writers count nothing. So a request reads only new records.
type tallies struct {
	mu sync.Mutex
	of map[string]tally // by topic id and address

	times cursor.Timestamps
}

type tally struct {
	start, end  record.Offset
	truncations uint64
	bytes       int64
}

func (all *tallies) count(ctx context.Context, t *broker.Topic, p *extent) (bytes int64, ok bool) {
	key := t.Meta.ID + p.log.Address()
	all.mu.Lock()
	sum := all.of[key]
	all.mu.Unlock()
	if n := p.log.Truncations(); sum.start != p.start || sum.end > p.end || sum.truncations != n {
		sum = tally{start: p.start, end: p.start, truncations: n}
	}
	if sum.end < p.log.Tiering().EvictedBelow() {
		return 0, false
	}
	from, topic := cursor.New(p.log, sum.end), []byte(t.Meta.Name)
	from.Meter()
	defer from.Release()
	for r := new(record.Record); ; {
		if _, ok, err := from.Record(ctx, p.end, r); err != nil {
			return 0, false
		} else if !ok {
			break
		}
		m := jetstream.ReadStored(r, topic, jetstream.Allowed{})
		sum.bytes += int64(m.Size(t.Set.Stream.Config.Storage == "memory"))
	}
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.of == nil || len(all.of) >= talliesMax {
		all.of = make(map[string]tally)
	}
	sum.end = p.end
	all.of[key] = sum
	return sum.bytes, true
}

// timeAt returns the timestamp of the first record from an offset on, or the zero time if it cannot be read.
func (all *tallies) timeAt(ctx context.Context, peeker *cursor.Peeker, p *commitlog.Partition, off record.Offset) time.Time {
	stamp, ok := all.times.From(ctx, peeker, p, off)
	if !ok {
		return time.Time{}
	}
	return timeOf(stamp.MS)
}

// deletedMax limits the sequences that Deleted lists.
const deletedMax = 100_000

// Deleted returns the first sequences that are missing after the first message of a stream.
func (s *Service) Deleted(ctx context.Context, c *service.Client, stream string) (all []uint64, _ *Fault) {
	t, fault := s.open(c, service.Describe, stream)
	if fault != nil {
		return nil, fault
	}
	partitions, fault := extents(ctx, t)
	if fault != nil {
		return nil, fault
	}
	for _, p := range partitions {
		removed := p.log.Removed()
		for off := removed.Next(p.start); off < min(p.end, removed.End()) && len(all) < deletedMax; off++ {
			if step := record.Offset(1 << 12); removed.Live(off, off+step) == int64(step) {
				off += step - 1
			} else if removed.Has(off) {
				all = append(all, jetstream.Sequence(p.log.Name.ID, off))
			}
		}
	}
	return all, nil
}
