package sourcing

import (
	"bytes"
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/transform"
)

// The value of sourceHeader is "<origin> <sequence> <filters> <destinations> <original subject>".
var sourceHeader = []byte("Nats-Stream-Source")

// mapping has the compiled subjects of a source. It is immutable.
type mapping struct {
	name       string
	subjects   string // see setting.Source.Subjects
	filters    []string
	transforms []*transform.Transform // one for each filter
	last       *transform.Transform   // the stream's own transform; may be nil
}

func newMapping(s *setting.Source, last *transform.Transform) (mapping, error) {
	m := mapping{name: s.Name, subjects: s.Subjects(), last: last}
	for _, t := range s.Selection() {
		compiled, err := transform.New(t.Source, t.Destination)
		if err != nil {
			return m, err
		}
		m.filters = append(m.filters, cmp.Or(t.Source, ">"))
		m.transforms = append(m.transforms, compiled)
	}
	return m, nil
}

// converter turns the records of an origin into those of the stream.
type converter struct {
	*mapping
	topic       []byte // the origin's name
	isRecording bool   // the origin's records have subjects

	copy      record.Record
	subject   []byte // of copy
	isRenamed bool   // a transform has changed that subject

	renamed, stored, value []byte
}

// convert returns nil if the source does not select the record. The result is valid until the next call.
func (c *converter) convert(r *record.Record, sequence uint64, nowMS int64) *record.Record {
	subject := c.topic
	plain := *r
	if c.isRecording {
		if own, rest := jetstream.CutSubject(r); jetstream.IsSubject(own) {
			subject = own
			plain = rest
		}
	}
	i := slices.IndexFunc(c.filters, func(filter string) bool { return filter == ">" || address.Match(filter, subject) })
	if i < 0 {
		return nil
	}
	c.subject = rename(c.last, &c.stored, rename(c.transforms[i], &c.renamed, subject))
	c.isRenamed = !bytes.Equal(c.subject, subject)
	c.value = append(append(c.value[:0], c.name...), ' ')
	c.value = append(strconv.AppendUint(c.value, sequence, 10), ' ')
	c.value = append(append(c.value, c.subjects...), ' ')
	c.value = append(c.value, subject...)
	headers := c.copy.Headers[:0]
	for _, h := range plain.Headers {
		if !jetstream.AppliesOnce(h) && !bytes.Equal(h.Key, sourceHeader) {
			headers = append(headers, h)
		}
	}
	headers = append(headers, record.Header{Key: sourceHeader, Value: c.value})
	c.copy = record.Record{Timestamp: nowMS, Key: plain.Key, Value: plain.Value, Headers: headers}
	jetstream.SetLibrarySubject(&c.copy, c.subject)
	return &c.copy
}

// rename uses a buffer for its result. The subject stays if t is nil or does not match it, or if it has a wildcard.
func rename(t *transform.Transform, buffer *[]byte, subject []byte) []byte {
	if t == nil {
		return subject
	}
	renamed, matches := t.Append((*buffer)[:0], subject)
	if !matches {
		return subject
	}
	*buffer = renamed
	return renamed
}

// sequenceIn returns the origin's sequence of a record, if this source has copied it.
func (m *mapping) sequenceIn(r *record.Record) (sequence uint64, ok bool) {
	for _, h := range r.Headers {
		if !bytes.Equal(h.Key, sourceHeader) {
			continue
		}
		fields := strings.SplitN(string(h.Value), " ", 3)
		isOwn := len(fields) == 2 || len(fields) == 3 && strings.HasPrefix(fields[2]+" ", m.subjects+" ") // before 2.10, there were two
		if isOwn && fields[0] == m.name {
			sequence, err := strconv.ParseUint(fields[1], 10, 64)
			return sequence, err == nil
		}
	}
	return 0, false
}
