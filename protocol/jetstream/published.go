package jetstream

import (
	"github.com/trunkline-mq/trunkline/protocol/internal/headerblock"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// AppendPublished returns the subject of a record and its header block as it was published, which is appended to
// dst. The block is empty if the record has no headers.
func AppendPublished(dst []byte, topic string, r *record.Record) (subject, header []byte) {
	subject, plain := CutSubject(r)
	if !IsSubject(subject) {
		return []byte(topic), AppendHeaders(dst, r)
	}
	return subject, AppendHeaders(dst, &plain)
}

// AppendHeaders is AppendPublished for a record without a subject: SubjectHeader is an ordinary header there.
func AppendHeaders(dst []byte, r *record.Record) []byte {
	if !headerblock.NeedsHeaders(r) {
		return dst[:0]
	}
	header, _ := headerblock.AppendHeaders(dst[:0], r, headerblock.HeaderOptions{Library: true, Untrimmed: true})
	return header
}
