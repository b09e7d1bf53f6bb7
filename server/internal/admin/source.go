package admin

import (
	"context"
	"fmt"

	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
	"github.com/trunkline-mq/trunkline/server/internal/log/subjectindex"
)

// Source is what the name in an address means to a reader: a topic, or some of the subjects that a topic records.
type Source struct {
	Topic *broker.Topic

	subject  string // a subject or a pattern; empty: all records of the topic
	subjects *subjectindex.Set
}

// Source finds the records of a name. It returns UNKNOWN_TOPIC for a subject that no topic records.
func (s *Service) Source(name []byte) (Source, *errcode.Error) {
	if t := s.Broker.Lookup(name); t != nil {
		return Source{Topic: t}, nil
	}
	found := s.Broker.Recorders(string(name))
	switch {
	case len(found) == 1:
		return s.Recorded(found[0], string(name)), nil
	case len(found) > 1:
		return Source{}, errcode.New(errcode.NotSupported, fmt.Sprintf("%s matches subjects of the topics %s and %s", clip(name), found[0].Meta.Name, found[1].Meta.Name),
			"name subjects of one topic")
	case address.HasWildcard(name):
		return Source{}, errcode.New(errcode.NotSupported, fmt.Sprintf("no topic records subjects that match %s", clip(name)), "name one topic")
	}
	return Source{}, UnknownTopic(name)
}

// Recorded returns the records of a topic whose subject matches a pattern.
func (s *Service) Recorded(t *broker.Topic, pattern string) Source {
	return Source{Topic: t, subject: pattern, subjects: s.Subjects}
}

// Filter returns a filter for the records of a partition, or nil if the source has all of them.
func (s Source) Filter(p *commitlog.Partition) cursor.Filter {
	if s.subject == "" {
		return nil
	}
	return s.subjects.Of(p).NewReader([]string{s.subject})
}

// Cursor returns a cursor at a position of a partition; none is the position if pos has none.
func (s Source) Cursor(ctx context.Context, p *commitlog.Partition, pos address.Position, none address.PositionKind, nowMS int64) (cursor.Cursor, *errcode.Error) {
	off, err := cursor.Seek(ctx, p, pos, none, nowMS)
	if err != nil {
		return cursor.Cursor{}, err
	}
	cur := cursor.New(p, off)
	cur.Select(s.Filter(p))
	if pos.Kind == address.LastN {
		err = cur.SeekNewest(ctx, pos.N)
	}
	return cur, err
}
