package trunkline

import (
	"sync"

	"github.com/trunkline-mq/trunkline/clients/go/internal/link"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// ackFunc turns a callback into a link.Completion. It is a func type, because a func in an interface needs no
// allocation.
type ackFunc func(Ack, error)

// Complete calls the callback.
func (f ackFunc) Complete(ack link.Ack, err error) { f(Ack(ack), err) }

// record returns m without its headers as a record of the protocol. The record shares the memory of m.
func (m *Message) record() record.Record {
	return record.Record{Key: m.Key, Value: m.Value, Timestamp: m.Timestamp.UnixMilli()}
}

// encoder converts a Message with headers into a record of the protocol. Its arrays are large enough for most messages.
type encoder struct {
	record  record.Record
	names   []byte // names of the headers, one after the other
	headers [4]record.Header
	buf     [64]byte
}

var encoders = sync.Pool{New: func() any {
	e := new(encoder)
	e.record.Headers, e.names = e.headers[:0], e.buf[:0]
	return e
}}

// encode returns the record for m, which is valid until release.
func encode(m *Message) *encoder {
	e := encoders.Get().(*encoder)
	r, names := &e.record, e.names[:0]
	for i := range m.Headers {
		names = append(names, m.Headers[i].Name...)
	}
	e.names = names
	for i := range m.Headers {
		h := &m.Headers[i]
		n := len(h.Name)
		r.Headers = append(r.Headers, record.Header{Key: names[:n:n], Value: h.Value})
		names = names[n:]
	}
	r.Key, r.Value, r.Timestamp = m.Key, m.Value, m.Timestamp.UnixMilli()
	return e
}

// release removes the message and keeps the memory for the next one.
func (e *encoder) release() {
	r := &e.record
	clear(r.Headers)
	r.Key, r.Value, r.Headers = nil, nil, r.Headers[:0]
	encoders.Put(e)
}
