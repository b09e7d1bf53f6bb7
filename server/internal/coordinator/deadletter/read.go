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

	id string // see Origin
}

// Scan collects the dead letters of a group.
type Scan struct {
	Box
	Hash    func(*record.Record) uint64 // for Letter.Key
	Ends    Ends                        // of the earlier redrives
	Letters []Letter

	reached Ends
}

// Read sets Letters to those that were not redriven.
func (s *Scan) Read(ctx context.Context) *errcode.Error {
	t := s.Broker.Lookup([]byte(s.Topic))
	if t == nil {
		return nil // it is created with the first dead letter
	}
	logs := make([]*commitlog.Partition, t.Meta.Partitions)
	for id := range partition.ID(t.Meta.Partitions) {
		p, fault := refreshed(ctx, t, id)
		if fault != nil {
			return fault
		}
		logs[id] = p
		end := s.Ends.find(t.Meta.ID, id)
		next := max(end.Next, p.HighWatermark())
		fault = s.each(ctx, t, p, slices.Clone(end.Waiting).Add(group.Range{From: end.Next, To: next}), s.add)
		if fault != nil {
			return fault
		}
		s.reached = append(s.reached, End{Topic: s.Topic, Partition: id, TopicID: t.Meta.ID, Next: next})
	}
	return s.dropCopies(ctx, t, logs)
}

func refreshed(ctx context.Context, t *broker.Topic, id partition.ID) (*commitlog.Partition, *errcode.Error) {
	p, fault := t.Partition(id)
	if fault != nil {
		return nil, fault
	}
	return p, p.Refresh(ctx)
}

// dropCopies removes the letters that a client has copied from redriven ones, together with their signatures.
func (s *Scan) dropCopies(ctx context.Context, t *broker.Topic, logs []*commitlog.Partition) *errcode.Error {
	isCopy := make(map[string]bool) // by id
	for _, l := range s.Letters {
		if l.id != "" && l.At.Offset >= s.Ends.Next(t.Meta.ID, l.At.ID) {
			isCopy[l.id] = false
		}
	}
	if len(isCopy) == 0 {
		return nil
	}
	mark := func(_ context.Context, _ *record.Record, _ group.Copy, origin Origin) *errcode.Error {
		if _, ok := isCopy[origin.id]; ok {
			isCopy[origin.id] = true
		}
		return nil
	}
	for _, p := range logs {
		if fault := s.each(ctx, t, p, group.Ranges{{To: s.Ends.Next(t.Meta.ID, p.Name.ID)}}, mark); fault != nil {
			return fault
		}
	}
	s.Letters = slices.DeleteFunc(s.Letters, func(l Letter) bool { return isCopy[l.id] && l.At.Offset >= s.Ends.Next(t.Meta.ID, l.At.ID) })
	return nil
}

// visitor gets a letter, which is valid during the call.
type visitor func(context.Context, *record.Record, group.Copy, Origin) *errcode.Error

// each visits the group's letters at some offsets.
func (s *Scan) each(ctx context.Context, t *broker.Topic, p *commitlog.Partition, offsets group.Ranges, visit visitor) *errcode.Error {
	if len(offsets) == 0 {
		return nil
	}
	from := cursor.New(p, max(offsets[0].From, p.Log().LogStart()))
	defer from.Release()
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
		if !isLetter {
			continue
		}
		at := group.Copy{Partition: group.Partition{Topic: s.Topic, ID: p.Name.ID}, TopicID: t.Meta.ID, Offset: off}
		if fault := visit(ctx, &rec, at, origin); fault != nil {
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
		Key: s.Hash(rec), Original: Foreign, id: origin.id,
	}
	if t := s.Broker.Lookup(addr.Topic); t != nil {
		l.ComparedWith = t.Meta.ID
		if origin.MayBeOf(t, math.MinInt64) && int32(l.Source.ID) < t.Meta.Partitions {
			l.Original, fault = compare(ctx, t, &l, rec)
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
func compare(ctx context.Context, t *broker.Topic, l *Letter, rec *record.Record) (Original, *errcode.Error) {
	p, fault := refreshed(ctx, t, l.Source.ID)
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
