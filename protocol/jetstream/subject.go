package jetstream

import (
	"bytes"
	"slices"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// SubjectHeader is the stored header with the subject of a record, in topics that record subjects. It is the last one.
const SubjectHeader = "Nats-Subject"

var subjectHeader, keyHeader = []byte(SubjectHeader), []byte("Key")

// SetSubject stores the subject in a record that is being published. Without a key of its own the subject is also its key, so
// that the records of one subject keep their order. A header of that name from the client is dropped.
func SetSubject(r *record.Record, subject []byte) {
	kept := r.Headers[:0]
	for _, h := range r.Headers {
		if !bytes.Equal(h.Key, subjectHeader) {
			kept = append(kept, h)
		}
	}
	r.Headers = append(kept, record.Header{Key: subjectHeader, Value: subject})
	if r.Key == nil {
		r.Key = subject
	}
}

// SetLibrarySubject works like SetSubject for a message that a NATS library publishes to a stream. CutSubject then returns
// all its headers, also a Nats-Subject, and a Key that equals the subject.
func SetLibrarySubject(r *record.Record, subject []byte) {
	if r.Key == nil {
		r.Key = subject
	} else if bytes.Equal(r.Key, subject) && !slices.ContainsFunc(r.Headers, isKey) {
		r.Headers = append(r.Headers, record.Header{Key: keyHeader, Value: subject})
	}
	r.Headers = append(r.Headers, record.Header{Key: subjectHeader, Value: subject})
}

func isKey(h record.Header) bool { return string(h.Key) == "Key" || string(h.Key) == "Key-Base64" }

// Subject returns the subject of a stored record. A record that was published to the topic itself has the topic's name.
func Subject(r *record.Record, topic string) []byte {
	if subject, _ := findSubject(r); subject != nil {
		return subject
	}
	return []byte(topic)
}

// subjectBytesMax is the length of the longest subject that NATS permits.
const subjectBytesMax = 4096

// IsSubject reports whether the value of a SubjectHeader fits into the first line of a message.
func IsSubject(value []byte) bool {
	for _, c := range value {
		if c == ' ' || c == '\t' || c == '\r' || c == '\n' {
			return false
		}
	}
	return len(value) > 0 && len(value) <= subjectBytesMax
}

func findSubject(r *record.Record) (subject []byte, at int) {
	for i := len(r.Headers) - 1; i >= 0; i-- {
		if h := &r.Headers[i]; bytes.Equal(h.Key, subjectHeader) {
			return h.Value, i
		}
	}
	return nil, -1
}

// CutSubject returns the subject of a stored record, or nil, and the record as it was published to the subject.
func CutSubject(r *record.Record) (subject []byte, plain record.Record) {
	plain = *r
	subject, at := findSubject(r)
	switch {
	case subject == nil:
		return nil, plain
	case at == len(r.Headers)-1:
		plain.Headers = r.Headers[:at:at]
	default:
		plain.Headers = append(append([]record.Header(nil), r.Headers[:at]...), r.Headers[at+1:]...)
	}
	if bytes.Equal(r.Key, subject) {
		plain.Key = nil
	}
	return subject, plain
}
