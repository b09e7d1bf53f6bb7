package deadletter

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"math"
	"slices"
	"strconv"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/internal/system/logio"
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
	t := b.Topics().Lookup([]byte(at.Topic))
	if t == nil || t.Meta.ID != at.TopicID {
		return nil, nil
	}
	log, fault := t.Partition(at.ID)
	if fault == nil && at.Offset >= log.ReadBound() {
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

// Errors of CheckCopy.
var (
	ErrReplaced = errors.New("a later dead letter has the offset of a lost one")
	errNoLetter = errors.New("the record is not a dead letter of the group")
)

// CheckCopy returns an error unless the record at a letter's place is that letter. A log that has lost its tail may have
// any record there.
func CheckCopy(b *broker.Broker, groupName string, at group.Copy, r *record.Record) error {
	t := b.Topics().Lookup([]byte(at.Topic))
	if t == nil || lastHeader(r, group.HeaderGroup) != groupName {
		return errNoLetter
	}
	origin, isLetter := Parse(t, at.ID, at.Offset, r)
	switch {
	case !isLetter:
		return errNoLetter
	case origin.floor > max(at.Offset, at.Floor):
		return ErrReplaced
	}
	return nil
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
	IsInherited  bool   // it is of an earlier topic with the name, which may have had other readers
}

// Scan collects the dead letters of a group.
type Scan struct {
	Box
	Hash    func(*record.Record) uint64 // for Letter.Key
	Letters []Letter

	reached  Ends
	formerID string                        // of the topic, if it was restored
	isFresh  map[*commitlog.Partition]bool // logs that this scan has refreshed
}

// Read sets Letters to those that were not redriven.
func (s *Scan) Read(ctx context.Context) *errcode.Error {
	t := s.Broker.Topics().Lookup([]byte(s.Topic))
	if t == nil {
		return nil // it is created with the first dead letter
	}
	s.Ends = s.EndsIn(t)
	s.formerID = formerID(t)
	s.isFresh = make(map[*commitlog.Partition]bool)
	for id := range partition.ID(t.Meta.Partitions) {
		p, fault := s.refreshed(ctx, t, id)
		if fault != nil {
			return fault
		}
		fault = s.readPartition(ctx, t, p)
		if fault != nil {
			return fault
		}
	}
	return nil
}

func (s *Scan) readPartition(ctx context.Context, t *broker.Topic, p *commitlog.Partition) *errcode.Error {
	before := s.Ends.find(t.Meta.ID, p.Name.ID)
	offsets := group.Range{To: p.ReadBound()}
	last := hashBefore(ctx, p, offsets.To)
	if before.Last != "" && before.Last == hashBefore(ctx, p, before.Next) { // the log has lost nothing
		offsets.From = before.Next
	}
	if len(before.Waiting) > 0 {
		offsets.From = min(offsets.From, before.Waiting[0].From)
	}
	first := len(s.Letters)
	if fault := s.collect(ctx, t, p, offsets); fault != nil {
		return fault
	}
	end := End{Topic: s.Topic, Partition: p.Name.ID, TopicID: t.Meta.ID, Origin: t.Meta.Origin, Next: max(before.Next, offsets.To)}
	for _, l := range s.Letters[first:] {
		end.Next = max(end.Next, l.At.Floor+1)
	}
	if end.Next == offsets.To {
		end.Last = last
	}
	s.reached = append(s.reached, end)
	return nil
}

// hashBefore returns a hash of the record before an offset, or "" if it cannot be read.
func hashBefore(ctx context.Context, p *commitlog.Partition, next record.Offset) string {
	if next <= p.Log().LogStart() || next > p.ReadBound() {
		return ""
	}
	var from cursor.Cursor
	defer from.Release()
	var r record.Record
	if ok, _ := readAt(ctx, &from, p, next-1, &r); !ok { // the scan reports an error
		return ""
	}
	sum := digest(sha256.New(), &r, strconv.FormatInt(r.Timestamp, 10))
	return hex.EncodeToString(sum[:8])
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
func (s *Scan) collect(ctx context.Context, t *broker.Topic, p *commitlog.Partition, offsets group.Range) *errcode.Error {
	from := cursor.New(p, max(offsets.From, p.Log().LogStart()))
	from.Meter()
	defer from.Release()
	redriven := s.Ends.find(t.Meta.ID, p.Name.ID)
	var rec record.Record
	for end := min(offsets.To, p.ReadBound()); from.Offset() < end; {
		off, ok, err := from.Record(ctx, p.ReadBound(), &rec)
		var damage *logio.CorruptError
		switch {
		case errors.As(err, &damage):
			from.Skip(ctx)
			continue
		case err != nil:
			return cursor.ReadFailed(p, err)
		case !ok:
			return nil
		case off >= end || lastHeader(&rec, group.HeaderGroup) != s.Group:
			continue
		}
		origin, isLetter := Parse(t, p.Name.ID, off, &rec)
		wasRedriven := origin.floor < redriven.Next && !redriven.Waiting.Contains(off)
		if !isLetter || wasRedriven {
			continue
		}
		at := group.Copy{Partition: group.Partition{Topic: s.Topic, ID: p.Name.ID}, TopicID: t.Meta.ID, Offset: off}
		if origin.floor > off {
			at.Floor = origin.floor
		}
		if fault := s.add(ctx, &from, &rec, at, origin); fault != nil {
			return fault
		}
	}
	return nil
}

// add adds the letter that a cursor has just read.
func (s *Scan) add(ctx context.Context, from *cursor.Cursor, rec *record.Record, at group.Copy, origin Origin) (fault *errcode.Error) {
	addr, err := address.Parse([]byte(origin.Address))
	if err != nil || addr.Partition == partition.None || addr.Position.Kind != address.Offset {
		return nil // not written by this server
	}
	Strip(rec)
	l := Letter{
		At: at, Source: group.Partition{Topic: string(addr.Topic), ID: addr.Partition}, Offset: record.Offset(addr.Position.N),
		Key: s.Hash(rec), Original: Foreign,
	}
	content := digest(sha256.New(), rec)
	*rec = record.Record{}
	from.Yield() // compare may wait for memory
	if t := s.Broker.Topics().Lookup(addr.Topic); t != nil {
		l.ComparedWith = t.Meta.ID
		mayBePresent := origin.topicID == "" || origin.MayBeOf(t, math.MinInt64)
		if mayBePresent && int32(l.Source.ID) < t.Meta.Partitions {
			l.Original, fault = s.compare(ctx, t, &l, content)
		}
		if origin.topicID == "" {
			l.IsInherited = l.Original == Foreign || l.Original == Deleted && !predatesSeals(t)
		} else {
			l.IsInherited = l.Original != Present && origin.topicID != t.Meta.ID && origin.topicID != formerID(t)
		}
	}
	if l.Original != Foreign {
		origin.topicID = l.ComparedWith
	}
	l.Record = digest(sha256.New(), &record.Record{Value: content[:]}, origin.Address, origin.topicID, strconv.FormatInt(origin.timestamp, 10))
	s.Letters = append(s.Letters, l)
	return fault
}

// compare looks for the record of a letter at its offset. A restore or an unclean election can put another one there.
func (s *Scan) compare(ctx context.Context, t *broker.Topic, l *Letter, content Digest) (Original, *errcode.Error) {
	p, fault := s.refreshed(ctx, t, l.Source.ID)
	switch {
	case fault != nil || l.Offset >= p.ReadBound():
		return Foreign, fault
	case l.Offset < p.Log().LogStart():
		return Deleted, nil
	}
	from := cursor.New(p, l.Offset)
	from.Meter()
	defer from.Release()
	var original record.Record
	off, ok, err := from.Record(ctx, p.ReadBound(), &original)
	var damage *logio.CorruptError
	switch {
	case err != nil && !errors.As(err, &damage) && l.Offset >= p.Log().LogStart():
		return Foreign, cursor.ReadFailed(p, err)
	case err != nil || !ok || off != l.Offset:
		return Deleted, nil
	case digest(sha256.New(), &original) != content:
		return Foreign, nil
	}
	return Present, nil
}

// Advance returns ends in which all letters of the scan count as redriven.
func (s *Scan) Advance(ends Ends) Ends {
	next := slices.Clone(ends)
	for _, end := range s.reached {
		end.Waiting = ends.find(end.TopicID, end.Partition).Waiting.Without(s.Ends.find(end.TopicID, end.Partition).Waiting)
		next = slices.DeleteFunc(next, func(e End) bool {
			return e.Topic == end.Topic && e.Partition == end.Partition && e.TopicID != s.formerID
		})
		next = append(next, end)
	}
	return next
}
