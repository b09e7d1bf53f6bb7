package deadletter

import (
	"context"
	"crypto/sha256"
	"errors"
	"math"
	"slices"
	"strconv"

	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
)

// Open returns the log with a dead letter. It returns nil without an error if the letter was deleted.
func Open(ctx context.Context, b *broker.Broker, at group.Copy) (*commitlog.Partition, error) {
	t := b.Lookup([]byte(at.Topic))
	if t == nil || t.Meta.ID != at.TopicID {
		return nil, nil
	}
	log, fault := t.Partition(at.ID)
	if fault == nil && at.Offset >= log.HighWatermark() {
		fault = log.Refresh(ctx)
	}
	switch {
	case fault != nil:
		return nil, fault
	case at.Offset < log.Log().Stats().LogStart:
		return nil, nil
	}
	return log, nil
}

// Original is the state of the record that a letter was made of.
type Original uint8

// The states of an original.
const (
	Present Original = iota
	Deleted          // its offset has no record
	Foreign          // it was in another log, so its offset means nothing
)

// Letter is a dead letter that was read.
type Letter struct {
	At           group.Copy
	Source       group.Partition
	Offset       record.Offset // in Source
	Key          uint64        // hash of the key
	Record       Digest        // equal for the letters of one record
	Original     Original
	ComparedWith string // id of the topic to which Original refers; empty: there is none
}

// Scan collects the dead letters of a group.
type Scan struct {
	Box
	Hash    func(*record.Record) uint64 // for Letter.Key
	Letters []Letter

	reached Ends
	isFresh map[*commitlog.Partition]bool // logs that this scan has refreshed
}

// Read sets Letters to those that were not redriven.
func (s *Scan) Read(ctx context.Context) *errcode.Error {
	t := s.Broker.Lookup([]byte(s.Topic))
	if t == nil {
		return nil // it is created with the first dead letter
	}
	s.isFresh = make(map[*commitlog.Partition]bool)
	for id := range partition.ID(t.Meta.Partitions) {
		p, fault := s.refreshed(ctx, t, id)
		if fault != nil {
			return fault
		}
		end := s.Ends.find(t.Meta.ID, id)
		next := max(end.Next, p.HighWatermark())
		fault = s.collect(ctx, t, p, slices.Clone(end.Waiting).Add(group.Range{From: end.Next, To: next}))
		if fault != nil {
			return fault
		}
		s.reached = append(s.reached, End{Topic: s.Topic, Partition: id, TopicID: t.Meta.ID, Next: next})
	}
	return nil
}

func (s *Scan) refreshed(ctx context.Context, t *broker.Topic, id partition.ID) (*commitlog.Partition, *errcode.Error) {
	p, fault := t.Partition(id)
	if fault != nil || s.isFresh[p] {
		return p, fault
	}
	s.isFresh[p] = true
	return p, p.Refresh(ctx)
}

// collect adds the group's letters at some offsets.
func (s *Scan) collect(ctx context.Context, t *broker.Topic, p *commitlog.Partition, offsets group.Ranges) *errcode.Error {
	if len(offsets) == 0 {
		return nil
	}
	from := cursor.New(p, max(offsets[0].From, p.Log().LogStart()))
	defer from.Release()
	redriven := s.Ends.Next(t.Meta.ID, p.Name.ID)
	var rec record.Record
	for end := min(offsets[len(offsets)-1].To, p.HighWatermark()); from.Offset() < end; {
		off, ok, err := from.Record(ctx, p.HighWatermark(), &rec)
		var damage *logdir.CorruptError
		switch {
		case errors.As(err, &damage):
			from.Skip(ctx)
			continue
		case err != nil:
			return cursor.ReadFailed(p, err)
		case !ok:
			return nil
		case !offsets.Contains(off) || lastHeader(&rec, group.HeaderGroup) != s.Group:
			continue
		}
		origin, isLetter := Parse(t, p.Name.ID, off, &rec)
		isCopy := origin.floor < redriven && redriven <= off
		if !isLetter || isCopy {
			continue
		}
		at := group.Copy{Partition: group.Partition{Topic: s.Topic, ID: p.Name.ID}, TopicID: t.Meta.ID, Offset: off}
		if fault := s.add(ctx, &rec, at, origin); fault != nil {
			return fault
		}
	}
	return nil
}

func (s *Scan) add(ctx context.Context, rec *record.Record, at group.Copy, origin Origin) (fault *errcode.Error) {
	addr, err := address.Parse([]byte(origin.Address))
	if err != nil || addr.Partition == partition.None || addr.Position.Kind != address.Offset {
		return nil // not written by this server
	}
	Strip(rec)
	l := Letter{
		At: at, Source: group.Partition{Topic: string(addr.Topic), ID: addr.Partition}, Offset: record.Offset(addr.Position.N),
		Key: s.Hash(rec), Original: Foreign,
	}
	if t := s.Broker.Lookup(addr.Topic); t != nil {
		l.ComparedWith = t.Meta.ID
		if origin.MayBeOf(t, math.MinInt64) && int32(l.Source.ID) < t.Meta.Partitions {
			l.Original, fault = s.compare(ctx, t, &l, rec)
		}
	}
	if l.Original != Foreign {
		origin.topicID = l.ComparedWith
	}
	l.Record = digest(sha256.New(), rec, origin.Address, origin.topicID, strconv.FormatInt(origin.timestamp, 10))
	s.Letters = append(s.Letters, l)
	return fault
}

// compare looks for the record of a letter at its offset. A restore or an unclean election can put another one there.
func (s *Scan) compare(ctx context.Context, t *broker.Topic, l *Letter, rec *record.Record) (Original, *errcode.Error) {
	p, fault := s.refreshed(ctx, t, l.Source.ID)
	switch {
	case fault != nil || l.Offset >= p.HighWatermark():
		return Foreign, fault
	case l.Offset < p.Log().LogStart():
		return Deleted, nil
	}
	from := cursor.New(p, l.Offset)
	defer from.Release()
	var original record.Record
	off, ok, err := from.Record(ctx, p.HighWatermark(), &original)
	var damage *logdir.CorruptError
	switch {
	case err != nil && !errors.As(err, &damage) && l.Offset >= p.Log().LogStart():
		return Foreign, cursor.ReadFailed(p, err)
	case err != nil || !ok || off != l.Offset:
		return Deleted, nil
	case digest(sha256.New(), &original) != digest(sha256.New(), rec):
		return Foreign, nil
	}
	return Present, nil
}

// Advance returns ends in which all letters of the scan count as redriven.
func (s *Scan) Advance(ends Ends) Ends {
	next := slices.Clone(ends)
	for _, end := range s.reached {
		end.Waiting = ends.find(end.TopicID, end.Partition).Waiting.Without(s.Ends.find(end.TopicID, end.Partition).Waiting)
		next = slices.DeleteFunc(next, func(e End) bool { return e.Topic == end.Topic && e.Partition == end.Partition })
		next = append(next, end)
	}
	return next
}
