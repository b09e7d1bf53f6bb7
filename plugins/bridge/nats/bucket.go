package nats

import (
	"bytes"
	"context"
	"fmt"
	"strings"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
)

const bucketsPrefix = "$KV."

// bucketPrefix returns the beginning of the subjects of a key-value bucket, or "" for another topic.
func bucketPrefix(topic string, subjects any) string {
	name, ok := strings.CutPrefix(topic, "KV_")
	prefix := bucketsPrefix + name + "."
	if !ok || subjects != prefix+">" {
		return ""
	}
	return prefix
}

// prepare returns the sealed record for a message, also with an error of targets.admit. The clients of a bucket see
// only its own subjects, so a record for a bucket gets one of these.
func (r *recorder) prepare(ctx context.Context, t *targets, topic string, m *source) (*trunkline.Message, *target, error) {
	out := r.convert(m)
	r.seal(out, topic)
	to, err := t.admit(ctx, topic, out)
	if err != nil || strings.HasPrefix(m.subject, to.bucket) {
		return out, to, err
	}
	out = r.convert(m)
	err = r.moveToBucket(out, m.subject, to.bucket)
	r.seal(out, topic)
	if err == nil {
		to, err = t.admit(ctx, topic, out)
	}
	return out, to, err
}

// moveToBucket gives a result of convert a key and subject that begin with the prefix of a bucket.
func (r *recorder) moveToBucket(out *trunkline.Message, subject, prefix string) error {
	rest, fromBucket := strings.CutPrefix(subject, bucketsPrefix)
	switch {
	case r.key == nil && fromBucket:
		_, name, _ := strings.Cut(rest, ".")
		start := len(r.buf)
		r.buf = append(append(r.buf, prefix...), name...)
		out.Key = r.buf[start:len(r.buf):len(r.buf)]
	case r.key == nil || !bytes.HasPrefix(out.Key, r.bytes(prefix)):
		return fmt.Errorf(`the topic is a key-value or object store, and %.200s is none of its subjects; give the import a key such as "%s{subject}"`,
			subject, prefix)
	}
	if !jetstream.IsSubject(out.Key) || !address.ValidSubject(out.Key) || address.HasWildcard(out.Key) {
		return permanentError{fmt.Errorf("a bucket cannot have the key %.200q", out.Key)}
	}
	subjectOf(out).Value = out.Key
	return nil
}

// subjectOf returns the header with the subject in a result of convert.
func subjectOf(m *trunkline.Message) *trunkline.Header {
	i := len(m.Headers) - 1
	for m.Headers[i].Name != headerSubject {
		i--
	}
	return &m.Headers[i]
}
