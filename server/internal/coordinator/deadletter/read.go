package deadletter

import (
	"bytes"
	"context"
	"errors"
	"slices"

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

// Strip makes a dead letter the record that it was made of.
func Strip(r *record.Record) {
	for i, h := range slices.Backward(r.Headers) {
		if string(h.Key) == group.HeaderCause {
			r.Headers = r.Headers[:i]
			return
		}
	}
}

// End is the offset up to which the dead letters of one partition were read. It is stored as JSON.
type End struct {
	Topic     string        `json:"topic"`
	Partition partition.ID  `json:"partition"`
	TopicID   string        `json:"id"`
	Next      record.Offset `json:"next"`
}

// Ends has one End for each partition.
type Ends []End

// Next returns the offset from which the dead letters of a partition are read.
func (all Ends) Next(topicID string, id partition.ID) record.Offset {
	for _, e := range all {
		if e.TopicID == topicID && e.Partition == id {
			return e.Next
		}
	}
	return 0
}

// Letter is a dead letter that was read.
type Letter struct {
	At      group.Copy
	Source  group.Partition
	Offset  record.Offset // in Source
	Key     uint64        // hash of the key
	Deleted bool          // Source does not have the record any more
}

// Scan collects the dead letters of a group.
type Scan struct {
	Box
	Hash    func(*record.Record) uint64 // for Letter.Key
	Ends    Ends
	Letters []Letter
}

// Read adds the dead letters after Ends to Letters, and moves Ends.
func (s *Scan) Read(ctx context.Context) *errcode.Error {
	t := s.Broker.Lookup([]byte(s.Topic))
	if t == nil {
		return nil // it is created with the first dead letter
	}
	for id := range partition.ID(t.Meta.Partitions) {
		p, fault := t.Partition(id)
		if fault == nil {
			fault = p.Refresh(ctx)
		}
		if fault != nil {
			return fault
		}
		end := End{s.Topic, id, t.Meta.ID, max(s.Ends.Next(t.Meta.ID, id), p.Log().Stats().LogStart)}
		if fault := s.readPartition(ctx, p, &end); fault != nil {
			return fault
		}
		s.Ends = append(slices.DeleteFunc(s.Ends, func(e End) bool { return e.Topic == s.Topic && e.Partition == id }), end)
	}
	return nil
}

func (s *Scan) readPartition(ctx context.Context, p *commitlog.Partition, end *End) *errcode.Error {
	from := cursor.New(p, end.Next)
	defer from.Release()
	var rec record.Record
	for last := p.HighWatermark(); ; {
		off, ok, err := from.Record(ctx, last, &rec)
		var damage *logdir.CorruptError
		switch {
		case errors.As(err, &damage):
			from.Skip(ctx)
			continue
		case err != nil:
			return cursor.ReadFailed(p, err)
		case !ok:
			end.Next = max(end.Next, last)
			return nil
		}
		at := group.Copy{Partition: group.Partition{Topic: end.Topic, ID: end.Partition}, TopicID: end.TopicID, Offset: off}
		if fault := s.add(ctx, &rec, at); fault != nil {
			return fault
		}
	}
}

// add adds a dead letter if it is the group's.
func (s *Scan) add(ctx context.Context, rec *record.Record, at group.Copy) *errcode.Error {
	if lastHeader(rec, group.HeaderGroup) != s.Group {
		return nil
	}
	addr, err := address.Parse([]byte(lastHeader(rec, group.HeaderSource)))
	if err != nil || addr.Partition == partition.None || addr.Position.Kind != address.Offset {
		return nil // not written by this server
	}
	l := Letter{At: at, Source: group.Partition{Topic: string(addr.Topic), ID: addr.Partition}, Offset: record.Offset(addr.Position.N), Key: s.Hash(rec)}
	exists, fault := s.exists(ctx, &l, rec)
	l.Deleted = !exists
	s.Letters = append(s.Letters, l)
	return fault
}

// lastHeader returns the value of the last header with this name. Earlier ones are of other groups, if a dead letter
// has failed, too.
func lastHeader(rec *record.Record, name string) string {
	for _, h := range slices.Backward(rec.Headers) {
		if string(h.Key) == name {
			return string(h.Value)
		}
	}
	return ""
}

// exists reports whether the log still has the record of a dead letter, and not one of a newer topic with the same
// name.
func (s *Scan) exists(ctx context.Context, l *Letter, rec *record.Record) (bool, *errcode.Error) {
	t := s.Broker.Lookup([]byte(l.Source.Topic))
	if t == nil || int32(l.Source.ID) >= t.Meta.Partitions {
		return false, nil
	}
	p, fault := t.Partition(l.Source.ID)
	if fault != nil {
		return false, fault
	}
	if err := p.Refresh(ctx); err != nil {
		return false, err
	}
	if l.Offset < p.Log().Stats().LogStart || l.Offset >= p.HighWatermark() {
		return false, nil
	}
	from := cursor.New(p, l.Offset)
	defer from.Release()
	var original record.Record
	off, ok, err := from.Record(ctx, p.HighWatermark(), &original)
	var damage *logdir.CorruptError
	if err != nil && !errors.As(err, &damage) && l.Offset >= p.Log().Stats().LogStart {
		return false, cursor.ReadFailed(p, err)
	}
	return err == nil && ok && off == l.Offset && bytes.Equal(original.Key, rec.Key) && bytes.Equal(original.Value, rec.Value), nil
}
