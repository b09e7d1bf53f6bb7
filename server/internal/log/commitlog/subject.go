package commitlog

import (
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// RecordsSubjects reports whether the topic stores the subject of each record.
func (p *Partition) RecordsSubjects() bool { return p.cfg.settings().RecordsSubjects }

// Subject returns the subject of a stored record. That is the topic's name, unless the topic records subjects and the
// record has one.
func (p *Partition) Subject(r *record.Record) []byte {
	if p.cfg.settings().RecordsSubjects {
		if subject := jetstream.Subject(r, ""); jetstream.IsSubject(subject) {
			return subject
		}
	}
	return []byte(p.Name.Topic)
}

// AppendPublished returns the Subject of a stored record, and its header block for a NATS library, which reuses dst.
func (p *Partition) AppendPublished(dst []byte, r *record.Record) (subject, header []byte) {
	if p.cfg.settings().RecordsSubjects {
		return jetstream.AppendPublished(dst, p.Name.Topic, r)
	}
	return []byte(p.Name.Topic), jetstream.AppendHeaders(dst, r)
}
