package schema

import (
	"context"
	"encoding/binary"
	"errors"

	"github.com/trunkline-mq/trunkline/internal/payload/recordjson"
)

// ErrNoRegistry is the reason why a nil Registry decodes nothing.
var ErrNoRegistry = errors.New("it seems to have a schema, but no schema registry is configured")

// IsOutage reports whether the registry has failed, or something else has responded at its address.
func IsOutage(err error) bool { return errors.Is(err, ErrUnavailable) || errors.Is(err, errNoPath) }

// IsTemporary reports whether a later attempt may decode the same data.
func IsTemporary(err error) bool {
	return IsOutage(err) || errors.Is(err, errTooManyMisses) || errors.Is(err, errTime)
}

// IsNotFound reports whether the registry has responded that it lacks a subject or a schema.
func IsNotFound(err error) bool { return errors.Is(err, errNotFound) && !errors.Is(err, errNoPath) }

// A Part is the key or the value of a record.
type Part struct {
	Topic  string // selects the registry's context; may be empty
	Name   string // "key" or "value"
	Data   []byte
	Header []byte // value of the header that names the schema; nil: none
}

// KeyOf returns the key of a record.
func KeyOf(r *recordjson.Record) Part { return partOf(r, "key", KeyHeader, r.Key) }

// ValueOf returns the value of a record.
func ValueOf(r *recordjson.Record) Part { return partOf(r, "value", ValueHeader, r.Value) }

// These headers name the schema in place of a prefix.
const (
	KeyHeader   = "__key_schema_id"
	ValueHeader = "__value_schema_id"
)

// HeaderOf returns the header that names the schema of the part "key" or "value".
func HeaderOf(part string) string { return "__" + part + "_schema_id" }

// SubjectOf returns the subject that serializers use by default for the part "key" or "value" of a topic.
func SubjectOf(topic, part string) string {
	if topic == "" {
		return ""
	}
	return topic + "-" + part
}

// partOf uses the last of several headers, as Java's deserializers do.
func partOf(r *recordjson.Record, name, header string, data []byte) Part {
	p := Part{Topic: r.Topic, Name: name, Data: data}
	for _, h := range r.Headers {
		if string(h.Key) == header {
			p.Header = h.Value
		}
	}
	return p
}

// HasSchema reports whether a header or a prefix names a schema. Null has no schema.
func (p Part) HasSchema() bool { return p.Data != nil && p.Header != nil || IsEncoded(p.Data) }

// split prefers the header to a prefix. It returns the message indexes only if they are not part of the payload.
func (p Part) split() (key schemaKey, indexes, payload []byte, _ error) {
	byID := func(prefix []byte) schemaKey {
		return schemaKey{id: int(binary.BigEndian.Uint32(prefix[1:])), subject: SubjectOf(p.Topic, p.Name)}
	}
	switch {
	case p.Header == nil && IsEncoded(p.Data):
		return byID(p.Data), nil, p.Data[prefixBytes:], nil
	case p.Header == nil:
		return key, nil, nil, errors.New("the data does not begin with a zero byte and a schema id")
	case IsEncoded(p.Header):
		key = byID(p.Header)
		indexes = p.Header[prefixBytes:]
	case len(p.Header) >= guidPrefixBytes && p.Header[0] == 1:
		key.guid = formatUUID(p.Header[1:guidPrefixBytes])
		indexes = p.Header[guidPrefixBytes:]
	default:
		return key, nil, nil, errors.New("the header " + HeaderOf(p.Name) + " has neither a schema id nor a GUID")
	}
	if len(indexes) == 0 {
		indexes = []byte{0}
	}
	return key, indexes, p.Data, nil
}

// Show decodes a key or value of any kind for a reader, which continues after an error. The registry may be nil.
func (r *Registry) Show(ctx context.Context, p Part, reserve func(bytes int) error) recordjson.Decoded {
	if !p.HasSchema() {
		return recordjson.Decoded{}
	}
	failed := recordjson.Decoded{Err: ErrNoRegistry, InHeader: p.Header != nil}
	if r == nil {
		return failed
	}
	if ctx.Err() == nil {
		d, err := r.Decode(ctx, p, reserve)
		if err == nil {
			return d
		}
		failed.Err = err
	}
	if ctx.Err() != nil {
		failed.Err = context.Cause(ctx)
	}
	return failed
}
