package nats

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/request/bridging"
	plan "github.com/trunkline-mq/trunkline/protocol/partition"
)

// destination is a topic to which a session imports a stream.
type destination struct {
	bridging.Import // Producer is 0 if the server keeps no positions

	topic      string
	state      bridging.State // when the session has opened the topic
	plan       *plan.Evaluator
	aliases    []string // of the bridge in the topic's records
	appendTime bool
	positions  []uint64 // by partition, counted from Floor; used by the writer
}

// oldest returns the sequence up to which the topic had all its messages when it was opened.
func (d *destination) oldest() uint64 { return d.Floor + slices.Min(d.state.Positions) }

// newest returns the sequence of the last message that it had then.
func (d *destination) newest() uint64 { return d.Floor + slices.Max(d.state.Positions) }

// destination returns an open topic with the positions of the import.
func (s *streamSession) destination(ctx context.Context, topic string, to *target) (*destination, error) {
	if d := s.destinations[topic]; d != nil {
		return d, nil
	}
	evaluator, err := plan.NewEvaluator(to.plan)
	if err != nil { // only the server knows this kind
		evaluator, err = plan.NewEvaluator(plan.Plan{Version: to.plan.Version, Kind: plan.KindCalled, Partitions: to.plan.Partitions})
	}
	if err != nil {
		return nil, fmt.Errorf("topic %s: %w", topic, err)
	}
	d := &destination{topic: topic, plan: evaluator, appendTime: to.appendTime, aliases: []string{s.records.self}}
	d.Unsure = s.past.last
	d.state.Positions = make([]uint64, to.plan.Partitions)
	if s.states.offered {
		err = s.loadPositions(ctx, d, to)
	}
	if err != nil {
		return nil, err
	}
	d.positions = slices.Clone(d.state.Positions)
	s.destinations[topic] = d
	return d, nil
}

// loadPositions reads the positions of the import. It begins new ones if there are none, or if they mean something else:
// the stream is another one or has gone back, or messages now go to other partitions.
func (s *streamSession) loadPositions(ctx context.Context, d *destination, to *target) error {
	err := d.adopt(s.states.load(ctx, d.topic))
	if err != nil {
		return err
	}
	d.aliases = s.bridge.aliases(s.records.self, d.state.Clusters)
	info := s.stream.CachedInfo()
	next := bridging.Import{
		Stream:    info.Created.UnixNano(),
		Placement: crc32.ChecksumIEEE(fmt.Appendf(nil, "%s %d %s %s", to.plan.Kind, to.plan.Partitions, to.partitioner, s.in.Key)),
		Floor:     max(info.State.FirstSeq, 1) - 1,
		Unsure:    s.past.last,
		Restored:  d.Restored,
	}
	sameStream := d.Producer != 0 && d.Stream == next.Stream
	if sameStream && d.newest() > s.consumer.Delivered.Stream {
		sameStream, err = s.continues(ctx, d)
	}
	if err != nil || sameStream && d.Placement == next.Placement {
		return err
	}
	if d.Producer == 0 && len(d.state.Clusters) > 0 { // the backup is older than the positions
		next.Restored = s.records.fixed != "" || s.consumer.Delivered.Consumer > 0
	}
	if sameStream {
		next.Floor = d.oldest()
		next.Unsure = max(next.Unsure, d.newest())
	}
	if !next.Restored {
		next.Floor = max(next.Floor, s.settled.Load())
	}
	return d.adopt(s.states.store(ctx, d.topic, &d.state, bridging.Flow{Import: &next}))
}

// adopt takes the server's answer as the state of the destination.
func (d *destination) adopt(state bridging.State, err error) error {
	d.state = state
	if err != nil || state.Import == nil {
		return err
	}
	if len(state.Positions) != int(d.plan.Plan().Partitions) {
		return errReplaced(d.topic)
	}
	d.Import = *state.Import
	return nil
}

// tailRecords is the number of records that are searched for the newest imported one.
const tailRecords = 10_000

// continues reports whether the stream continues the messages of a destination that is ahead of the consumer. The
// consumer may be new, or the NATS server may have lost messages and use their sequences again.
func (s *streamSession) continues(ctx context.Context, d *destination) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()
	newest := d.newest()
	info, err := s.stream.Info(ctx)
	if err != nil || info.State.LastSeq < newest {
		return false, err
	}
	if newest == d.Floor {
		return true, nil
	}
	for m, err := range s.between(ctx, newest, newest) {
		if err != nil {
			return false, err
		}
		return s.matchesRecord(ctx, d, m)
	}
	return true, nil
}

// matchesRecord returns false if the newest record of the import has the sequence of m, but another time.
func (s *streamSession) matchesRecord(ctx context.Context, d *destination, m *source) (bool, error) {
	tail := fmt.Sprintf("%s/%d@-%d", d.topic, slices.Index(d.state.Positions, m.sequence-d.Floor), tailRecords)
	c, err := s.client.NewConsumer(ctx, []string{tail}, trunkline.UntilLatest(), trunkline.ReuseRecords())
	if err != nil {
		return false, err
	}
	defer c.Close()
	place := fmt.Sprintf("%s:%d", m.stream, m.sequence)
	matches := true
	for r, err := range c.Records(ctx) {
		if errors.Is(err, trunkline.ErrCorrupt) || errors.Is(err, trunkline.ErrOffsetOutOfRange) {
			continue // these records are lost
		}
		if err != nil {
			return false, err
		}
		path := headerOf(r, headerPath)
		digits := sealOf(path)
		if len(digits) > sumBytes && placeOf(path, d.aliases...) == place && !isCopy(r, path, d.appendTime) {
			matches = isSum(digits[2*sumBytes:], timeSum(m.time))
		}
	}
	return matches, nil
}
