package jetstream

import (
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// AppendPublished returns the subject of a record and its header block as it was published, which is appended to
// dst. The block is empty if the record has no headers.
func AppendPublished(dst []byte, topic string, r *record.Record) (subject, header []byte) {
	subject, plain := CutSubject(r)
	if subject == nil {
		subject = []byte(topic)
	}
	if !line.NeedsHeaders(&plain) {
		return subject, dst[:0]
	}
	header, _ = line.AppendHeaders(dst[:0], &plain, line.HeaderOptions{Library: true})
	return subject, header
}
