package nats

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"time"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/request/bridging"
	"github.com/trunkline-mq/trunkline/internal/sequence"
	plan "github.com/trunkline-mq/trunkline/protocol/partition"
)

// The high bits of a position are the distance of its message from Import.Floor. The low ones are those of the message's
// time in milliseconds. They reveal a stream that has used the sequence again, also when the record is gone.
const (
	timeBits    = 16
	distanceMax = sequence.PositionMax >> timeBits
)

// destination is a topic to which a session imports a stream.
type destination struct {
	bridging.Import // Producer is 0 if the server keeps no positions

	topic      string
	state      bridging.State // when the session has opened the topic
	plan       *plan.Evaluator
	aliases    []string // of the bridge in the topic's records
	appendTime bool
	positions  []uint64           // by partition; used by the writer
	inherited  map[plan.ID][]span // stored while the bridge had other users
}

func (d *destination) positionOf(sequence uint64, unixMilli int64) uint64 {
	return (sequence-d.Floor)<<timeBits | uint64(uint16(unixMilli))
}

func (d *destination) sequenceAt(position uint64) uint64 { return d.Floor + position>>timeBits }

// oldest returns the sequence up to which the topic had all its messages when it was opened.
func (d *destination) oldest() uint64 { return d.sequenceAt(slices.Min(d.state.Positions)) }

// newest returns the sequence of the last message that it had then.
func (d *destination) newest() uint64 { return d.sequenceAt(slices.Max(d.state.Positions)) }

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
	if err == nil {
		err = s.inherit(ctx, d)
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
		if err == nil && !sameStream {
			next.Floor, err = s.lastInCommon(ctx, d, next.Floor)
		}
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

// raiseFloor begins new positions if the next message of a destination is too far from its floor.
func (s *streamSession) raiseFloor(ctx context.Context, d *destination, m *source) error {
	if d.Producer == 0 || m.sequence-d.Floor <= distanceMax {
		return nil
	}
	err := s.writer.flush(ctx)
	if err != nil {
		return err
	}
	next := bridging.Import{Stream: d.Stream, Placement: d.Placement, Floor: m.sequence - 1, Unsure: d.Unsure, Restored: d.Restored}
	err = d.adopt(s.states.store(ctx, d.topic, &d.state, bridging.Flow{Import: &next}))
	d.positions = slices.Clone(d.state.Positions)
	return err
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
	m, err := s.lastUpTo(ctx, newest)
	if err != nil || m == nil {
		return true, err
	}
	position := slices.Max(d.state.Positions)
	if m.sequence == newest && d.positionOf(newest, m.time.UnixMilli()) != position {
		return false, nil
	}
	if m.sequence == newest && d.appendTime {
		return true, nil
	}
	imported, err := s.timeAt(ctx, d, position)
	return imported.IsZero() || m.time.UnixMilli() <= imported.UnixMilli(), err
}

// lastInCommon returns a sequence, at least floor, up to which a destination has had the messages of a stream that has
// gone back. One record with the sequence and time of a message proves that the stream has kept all earlier ones.
func (s *streamSession) lastInCommon(ctx context.Context, d *destination, floor uint64) (uint64, error) {
	first := max(floor, s.settled.Load()) + 1
	last := min(d.newest(), s.past.last)
	if d.appendTime || first > min(last, d.oldest()) {
		return floor, nil
	}
	searched := *d
	searched.Unsure = last
	defer delete(s.past.topics, d.topic) // the next search has another Unsure
	for m, err := range s.between(ctx, first, last) {
		if err != nil {
			return 0, err
		}
		end, err := s.past.since(ctx, &searched, m.time)
		if err != nil {
			return 0, err
		}
		if _, found := end.stored[stamp{m.sequence, m.time.UnixMilli()}]; found {
			floor = min(m.sequence, d.oldest())
		}
	}
	return floor, nil
}

// lastUpTo returns the last message up to a sequence that the consumer has not delivered, or nil.
func (s *streamSession) lastUpTo(ctx context.Context, last uint64) (found *source, _ error) {
	delivered := s.consumer.Delivered.Stream
	for count := uint64(1); found == nil && last > delivered; count *= 8 {
		count = min(count, last-delivered)
		for m, err := range s.between(ctx, last-count+1, last) {
			if err != nil {
				return nil, err
			}
			found = m
		}
		last -= count
	}
	return found, nil
}

// timeAt returns the latest time that the message at a partition's position can have; zero: its record is gone.
func (s *streamSession) timeAt(ctx context.Context, d *destination, position uint64) (at time.Time, _ error) {
	tail := fmt.Sprintf("%s/%d@-%d", d.topic, slices.Index(d.state.Positions, position), tailRecords)
	c, err := s.client.NewConsumer(ctx, []string{tail}, trunkline.UntilLatest(), trunkline.ReuseRecords())
	if err != nil {
		return at, err
	}
	defer c.Close()
	place := fmt.Sprintf("%s:%d", s.in.Stream, d.sequenceAt(position))
	for r, err := range c.Records(ctx) {
		if errors.Is(err, trunkline.ErrCorrupt) || errors.Is(err, trunkline.ErrOffsetOutOfRange) {
			continue // these records are lost
		}
		if err != nil {
			return at, err
		}
		path := headerOf(r, headerPath)
		if placeOf(path, d.aliases...) == place && !isCopy(r, path, d.appendTime) {
			at = r.Timestamp
		}
	}
	if d.appendTime && !at.IsZero() { // the clocks differ, so only the low bits are exact
		at = at.Add(time.Duration(uint16(position)-uint16(at.UnixMilli())) * time.Millisecond)
	}
	return at, nil
}
