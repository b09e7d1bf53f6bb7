package tlfake

import (
	"fmt"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// source is what a reader gets of a topic: all records, or those whose subject matches a pattern.
type source struct {
	topic   *topic
	pattern string // empty: all records
}

// each works like log.each, for the records of the source.
func (s source) each(l *log, from record.Offset, f func(record.Offset, *record.Record) bool) {
	l.each(from, func(o record.Offset, r *record.Record) bool {
		return s.pattern != "" && !address.Match(s.pattern, jetstream.Subject(r, s.topic.name)) || f(o, r)
	})
}

// seek works like log.seek, but the last N records are those of the source.
func (s source) seek(l *log, pos address.Position, fallback address.PositionKind, now int64) (record.Offset, *errcode.Error) {
	if s.pattern == "" || pos.Kind != address.LastN {
		return l.seek(pos, fallback, now)
	}
	var found []record.Offset
	s.each(l, l.start, func(o record.Offset, _ *record.Record) bool {
		found = append(found, o)
		return true
	})
	if len(found) == 0 {
		return l.next, nil
	}
	return found[max(0, int64(len(found))-pos.N)], nil
}

// isRecording reports whether the topic records subjects.
func (t *topic) isRecording() bool { return t.set.Subjects != "" }

// recorderLocked returns the topic that records a subject, and which of its patterns matches. It returns nil if there is none.
func (s *Server) recorderLocked(subject string) (*topic, string) {
	for _, t := range s.topics {
		for _, p := range t.set.Patterns() {
			if address.Records(p, subject) {
				return t, p
			}
		}
	}
	return nil, ""
}

// recordersLocked returns the topics that record subjects which match a subject or pattern, by name.
func (s *Server) recordersLocked(pattern string) []*topic {
	var found []*topic
	for _, t := range byName(s.topics) {
		if address.RecordsSome(t.set.Patterns(), pattern) {
			found = append(found, t)
		}
	}
	return found
}

// sourceLocked finds the records that a name in the address of a GET or OFFSETS stands for.
func (s *Server) sourceLocked(name []byte) (source, *errcode.Error) {
	if t := s.topics[string(name)]; t != nil {
		return source{topic: t}, nil
	}
	found := s.recordersLocked(string(name))
	switch {
	case len(found) == 1:
		return source{found[0], string(name)}, nil
	case len(found) > 1:
		return source{},
			errcode.New(errcode.NotSupported, fmt.Sprintf("%s matches subjects of the topics %s and %s", errcode.Clip(name), found[0].name, found[1].name),
				"name subjects of one topic")
	case address.HasWildcard(name):
		return source{}, errcode.New(errcode.NotSupported, fmt.Sprintf("no topic records subjects that match %s", errcode.Clip(name)), "name one topic")
	}
	return source{}, request.UnknownTopic(name)
}

// destination returns the topic to which a publish is written, or nil. recorded reports whether the name is a subject that the
// topic records. NATS libraries cannot publish to the name of such a topic.
func (c *conn) destination(name []byte) (t *topic, recorded bool) {
	if t, _ := c.server.recorderLocked(string(name)); t != nil {
		return t, true
	}
	t = c.server.topics[string(name)]
	if t != nil && t.isRecording() && c.opt.Literal {
		return nil, false
	}
	return t, false
}

// reads returns what the subscription reads of a topic, and false if that is nothing. Without a partition or position, the
// address of a recorded subject is live.
func (s *sub) reads(t *topic) (source, bool) {
	all := source{topic: t}
	switch {
	case !t.isRecording():
		return all, address.Match(s.name, t.name)
	case !s.bare && s.name != t.name:
		return source{t, s.name}, address.RecordsSome(t.set.Patterns(), s.name)
	case s.name != t.name:
		return all, false
	}
	recorder, _ := s.conn.server.recorderLocked(s.name)
	return all, !s.bare || recorder == nil && !s.conn.opt.Literal
}
