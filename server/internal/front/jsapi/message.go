package jsapi

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/deadletter"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
)

// getRequest selects one message of a stream.
type getRequest struct {
	Seq    uint64     `json:"seq"`
	Last   string     `json:"last_by_subj"`
	Next   string     `json:"next_by_subj"`
	Since  *time.Time `json:"start_time"`
	Batch  int        `json:"batch"`
	Multi  []any      `json:"multi_last"`
	UpSeq  uint64     `json:"up_to_seq"`
	UpTime string     `json:"up_to_time"`
}

// message is a stored message. Its slices are its own.
type message struct {
	subject string
	seq     uint64
	at      time.Time
	header  []byte // a whole block, or nil
	data    []byte
}

// find returns the message that a request selects.
func (s *Service) find(ctx context.Context, t *broker.Topic, ask getRequest) (message, *fault) {
	switch {
	case ask.Batch > 1 || len(ask.Multi) > 0 || ask.UpSeq > 0 || ask.UpTime != "":
		return message{}, refused("getting several messages at once is", "use a consumer")
	case ask.Since != nil && (ask.Seq > 0 || ask.Last != ""):
	case ask.Since != nil:
		return s.firstSince(ctx, t, cmp.Or(ask.Next, ">"), *ask.Since)
	case ask.Last != "" && ask.Seq == 0 && ask.Next == "":
		return s.last(ctx, t, ask.Last)
	case ask.Next != "" && ask.Last == "":
		return s.following(ctx, t, ask.Next, max(ask.Seq, 1))
	case ask.Seq > 0 && ask.Last == "":
		m, fault := s.read(ctx, t, jetstream.PartitionOf(ask.Seq), jetstream.OffsetOf(ask.Seq))
		if fault == errNoMessage && t.Meta.IsQueue() {
			return s.failed(ctx, t, ask.Seq)
		}
		return m, fault
	}
	return message{}, errBadRequest
}

// read returns the message at an offset.
func (s *Service) read(ctx context.Context, t *broker.Topic, id partition.ID, off record.Offset) (message, *fault) {
	p, err := t.Partition(id)
	if err != nil {
		return message{}, errNoMessage
	}
	if off >= p.HighWatermark() {
		if err := p.Refresh(ctx); err != nil {
			return message{}, faultOf(err)
		}
	}
	if off < 0 || off >= p.HighWatermark() {
		return message{}, errNoMessage
	}
	from := cursor.New(p, off)
	defer from.Release()
	var r record.Record
	at, ok, fail := from.Record(ctx, p.HighWatermark(), &r)
	if fail != nil && p.Log().Stats().LogStart <= off {
		return message{}, faultOf(cursor.ReadFailed(p, fail))
	}
	if !ok || at != off {
		return message{}, errNoMessage
	}
	return messageOf(t, id, off, &r), nil
}

func messageOf(t *broker.Topic, id partition.ID, off record.Offset, r *record.Record) message {
	subject, header := encode(nil, t.Meta.Name, r)
	return message{
		subject: string(subject), seq: jetstream.Sequence(id, off), at: time.UnixMilli(r.Timestamp).UTC(), header: header, data: bytes.Clone(r.Value),
	}
}

// encode returns the subject of a record and its header block as it was published, which is appended to dst. The block
// is empty if the record has no headers.
func encode(dst []byte, topic string, r *record.Record) (subject, header []byte) {
	subject, plain := jetstream.CutSubject(r)
	if subject == nil {
		subject = []byte(topic)
	}
	if !line.NeedsHeaders(&plain) {
		return subject, dst[:0]
	}
	header, _ = line.AppendHeaders(dst[:0], &plain, line.HeaderOptions{Library: true})
	return subject, header
}

// getMessage answers STREAM.MSG.GET.<stream>.
func (s *Service) getMessage(ctx context.Context, names []string, r *Request) (any, *fault) {
	t, fault := s.topic(names[0])
	if fault != nil {
		return nil, fault
	}
	var ask getRequest
	if json.Unmarshal(r.Payload, &ask) != nil {
		return nil, errBadRequest
	}
	m, fault := s.find(ctx, t, ask)
	if fault != nil {
		return nil, fault
	}
	type body struct {
		Subject string    `json:"subject"`
		Seq     uint64    `json:"seq"`
		Header  []byte    `json:"hdrs,omitempty"`
		Data    []byte    `json:"data,omitempty"`
		Time    time.Time `json:"time"`
	}
	return struct {
		Message body `json:"message"`
	}{body{m.subject, m.seq, m.header, m.data, m.at}}, nil
}

// deleteMessage refuses STREAM.MSG.DELETE.<stream>.
func (s *Service) deleteMessage(_ context.Context, names []string, _ *Request) (any, *fault) {
	if _, fault := s.topic(names[0]); fault != nil {
		return nil, fault
	}
	return nil, refused("deleting single messages is", "a log is deleted from its start only; purge up to a sequence")
}

// directGet answers DIRECT.GET.<stream> and DIRECT.GET.<stream>.<subject> with the message itself.
func (s *Service) directGet(ctx context.Context, names []string, r *Request) (any, *fault) {
	reply := string(r.Reply)
	refuse := func(text string) (any, *fault) {
		s.reply(reply, status(text), nil)
		return nil, nil
	}
	t, fault := s.topic(names[1])
	var ask getRequest
	switch {
	case names[0] != "GET" || fault != nil:
		return refuse("503") // as for a subject without subscribers
	case len(names) > 2:
		ask.Last = strings.Join(names[2:], ".")
	case len(r.Payload) == 0:
		return refuse("408 Empty Request")
	case json.Unmarshal(r.Payload, &ask) != nil:
		return refuse("408 Malformed Request")
	}
	m, fault := s.find(ctx, t, ask)
	switch {
	case fault == errNoMessage:
		return refuse("404 Message Not Found")
	case fault == errBadRequest:
		return refuse("408 Bad Request")
	case fault != nil:
		return refuse("408 Bad Request: " + fault.Description)
	}
	header := []byte("NATS/1.0\r\n")
	if len(m.header) > 0 {
		header = m.header[:len(m.header)-len("\r\n")]
	}
	header = fmt.Appendf(header, "Nats-Stream: %s\r\nNats-Subject: %s\r\nNats-Sequence: %d\r\nNats-Time-Stamp: %s\r\n\r\n", streamName(t), m.subject, m.seq, m.at.Format(time.RFC3339Nano))
	s.reply(reply, header, m.data)
	return nil, nil
}

// last returns the newest message of a subject or pattern.
func (s *Service) last(ctx context.Context, t *broker.Topic, subject string) (message, *fault) {
	newest, found := message{}, errNoMessage
	for _, p := range extents(ctx, t) {
		if fault := awaitLeader(ctx, p.log); fault != nil {
			return newest, fault
		}
		off, ok, err := s.Subjects.Of(p.log).Last(ctx, subject)
		if err != nil {
			return newest, faultOf(cursor.ReadFailed(p.log, err))
		}
		if !ok {
			continue
		}
		m, fault := s.read(ctx, t, p.log.Name.ID, off)
		if fault == nil && (found != nil || m.at.After(newest.at)) {
			newest, found = m, nil
		}
	}
	return newest, found
}

// following returns the first message of a subject or pattern from a sequence on, in the partition of that sequence.
func (s *Service) following(ctx context.Context, t *broker.Topic, subject string, seq uint64) (message, *fault) {
	id := jetstream.PartitionOf(seq)
	p, fault := t.Partition(id)
	if fault != nil {
		return message{}, errNoMessage
	}
	off, ok, err := s.Subjects.Of(p).NewReader([]string{subject}).Next(ctx, max(jetstream.OffsetOf(seq), p.Log().Stats().LogStart))
	switch {
	case err != nil:
		return message{}, faultOf(cursor.ReadFailed(p, err))
	case !ok:
		return message{}, errNoMessage
	}
	return s.read(ctx, t, id, off)
}

// firstSince returns the first message of a subject or pattern from a time on.
func (s *Service) firstSince(ctx context.Context, t *broker.Topic, subject string, at time.Time) (message, *fault) {
	oldest, found := message{}, errNoMessage
	for _, p := range extents(ctx, t) {
		off, err := cursor.Seek(ctx, p.log, since(at), address.Earliest, 0)
		if err != nil {
			return oldest, faultOf(err)
		}
		switch m, fault := s.following(ctx, t, subject, jetstream.Sequence(p.log.Name.ID, off)); {
		case fault == nil && (found != nil || m.at.Before(oldest.at)):
			oldest, found = m, nil
		case fault != nil && fault != errNoMessage:
			return oldest, fault
		}
	}
	return oldest, found
}

// failed returns a message that a consumer has moved to the stream's dead letters. Programs ask for it after the
// advisory, because JetStream keeps it in the stream. The search reads all dead letters.
func (s *Service) failed(ctx context.Context, t *broker.Topic, seq uint64) (message, *fault) {
	newest, found := message{}, errNoMessage
	letters := s.Broker.Lookup([]byte(t.Meta.Name + groups.FailedSuffix))
	if letters == nil {
		return newest, found
	}
	id, off, created := jetstream.PartitionOf(seq), jetstream.OffsetOf(seq), stored(t).Created.UnixMilli()
	source := address.AppendAddress(nil, t.Meta.Name, id, off)
	for _, p := range extents(ctx, letters) {
		from := cursor.New(p.log, p.start)
		defer from.Release()
		for r := new(record.Record); ; {
			_, ok, err := from.Record(ctx, p.end, r)
			if err != nil {
				return newest, faultOf(cursor.ReadFailed(p.log, err))
			}
			if !ok {
				break
			}
			isSource := func(h record.Header) bool { return string(h.Key) == group.HeaderSource && bytes.Equal(h.Value, source) }
			if slices.ContainsFunc(r.Headers, isSource) && r.Timestamp >= created { // and not of a deleted stream with the same name
				deadletter.Strip(r)
				newest, found = messageOf(t, id, off, r), nil
			}
		}
	}
	return newest, found
}

// subjects counts the messages of each subject that matches a pattern.
func (s *Service) subjects(ctx context.Context, t *broker.Topic, pattern string) (map[string]int64, *fault) {
	all := make(map[string]int64)
	for _, p := range extents(ctx, t) {
		found, err := s.Subjects.Of(p.log).Subjects(ctx, pattern, subjectsMax)
		if err != nil {
			return nil, faultOf(cursor.ReadFailed(p.log, err))
		}
		for subject, n := range found {
			all[subject] += n
		}
	}
	return all, nil
}

// subjectsMax is how many subjects are counted at most.
const subjectsMax = 10_000_000

// subjectsLimit is how many subjects an answer describes.
const subjectsLimit = 100_000

func cutSubjects(all map[string]int64, offset int) (page, map[string]int64) {
	part, names := cut(slices.Sorted(maps.Keys(all)), offset, subjectsLimit)
	shown := make(map[string]int64, len(names))
	for _, name := range names {
		shown[name] = all[name]
	}
	return part, shown
}
