// Package schema converts between JSON and Confluent's wire format, with the schemas of a schema registry. The JSON form
// of each type is specified in docs/reference/schemas.md.
//
//	| 0 (1 byte) | schema id (4 bytes, big endian) | message indexes (only Protobuf) | payload |
//
// Alternatively, a header of the record has everything before the payload. There, a GUID may replace the id:
//
//	| 1 (1 byte) | GUID (16 bytes) | message indexes (only Protobuf) |
//
// Libraries parse the schemas and validate JSON. This package walks Avro and Protobuf payloads itself, because the
// libraries build a whole value in memory first, and can neither be interrupted nor limit what a few bytes expand to.
package schema

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/trunkline-mq/trunkline/internal/payload/recordjson"
)

// These limits apply to each call of Decode and Encode.
const (
	InputBytesMax  = 16 << 20
	OutputBytesMax = 16 << 20
	MemoryBytesMax = 128 << 20
	DepthMax       = 100             // nested objects and arrays
	DigitsMax      = 1000            // digits of a number, and also its largest scale or exponent
	TimeMax        = 2 * time.Second // excludes waiting for the registry or for memory
)

// These limits apply to a Registry.
const (
	SchemaBytesMax = 1 << 20 // a schema together with its references
	ReferencesMax  = 100     // direct and indirect references of a schema
	NameBytesMax   = 1024    // an Avro name or namespace, or a full Protobuf name
	SubschemasMax  = 10_000  // objects and booleans in a JSON Schema that is used for encoding
	CacheBytesMax  = 64 << 20
	RequestTimeout = 3 * time.Second
	LookupTimeout  = 10 * time.Second // all requests for a schema and its references
)

const (
	prefixBytes     = 5
	guidPrefixBytes = 17
)

// ErrUnavailable means that the registry failed or refused the login, as opposed to bad input.
var ErrUnavailable = errors.New("the schema registry is unavailable")

// A codec converts the payloads of one schema, and appends the result to the output of a job.
type codec interface {
	decode(j *job, payload []byte) (name string, err error)
	encoder(j *job, message string) (encode encodeFunc, name string, err error)
	memory() int // estimated bytes, without the schema's text
}

type encodeFunc func(j *job, v value) error

// IsEncoded reports whether data has the prefix of the wire format. Registries assign only positive ids, so small
// 8-byte integers, which begin with five zeros, do not have it.
func IsEncoded(data []byte) bool {
	return len(data) >= prefixBytes && data[0] == 0 && binary.BigEndian.Uint32(data[1:]) != 0
}

// Decode converts a part from the wire format. Before it allocates memory, it calls reserve, unless that is nil, with the
// total that the call needs so far. An error of reserve is returned unchanged.
func (r *Registry) Decode(ctx context.Context, p Part, reserve func(bytes int) error) (recordjson.Decoded, error) {
	key, indexes, payload, err := p.split()
	decoded := recordjson.Decoded{SchemaID: key.id, GUID: key.guid, InHeader: p.Header != nil}
	if err != nil {
		return decoded, err
	}
	if len(p.Data) > InputBytesMax {
		return decoded, errInputSize
	}
	s, err := r.lookup(ctx, key)
	if err != nil {
		return decoded, err
	}
	decoded.Type = s.format
	decoded.Schema = s.description
	j := &job{reserve: reserve, interrupted: ctx.Err}
	err = j.run(func() (err error) {
		if s.format == formatProtobuf && indexes != nil && j.charge(len(indexes)+len(payload)) {
			payload = slices.Concat(indexes, payload)
		}
		j.grow(min(len(payload)+len(payload)/2+128, OutputBytesMax))
		decoded.Name, err = s.codec.decode(j, payload)
		return err
	})
	switch {
	case j.err != nil:
		return decoded, j.err
	case err != nil:
		return decoded, fmt.Errorf("the data cannot be decoded with %v: %w", key, err)
	}
	decoded.JSON = j.out
	decoded.Decimals = j.decimals
	if s.format == formatProtobuf {
		decoded.Message = decoded.Name
	}
	return decoded, nil
}

// Choice selects a registered schema by its GUID, or else by its id, or else as a version of its subject.
type Choice struct {
	GUID    string
	ID      int
	Subject string // with an id, it only selects the registry's context, and may be empty
	Version int    // 0 for the latest version
	Message string // Protobuf message; empty for the first message of the schema
}

// An Encoder converts JSON to the wire format of one schema. It is safe for concurrent use.
type Encoder struct {
	schema *compiled
	id     int    // 0 if only the GUID is known
	guid   string // may be empty
	name   string
	encode encodeFunc
}

// Encoder returns an encoder for a schema. The version of a subject is requested from the registry each time.
func (r *Registry) Encoder(ctx context.Context, choice Choice) (*Encoder, error) {
	s, guid, err := r.choose(ctx, choice)
	if err != nil {
		return nil, err
	}
	if choice.Message != "" && s.format != formatProtobuf {
		return nil, fmt.Errorf("%v has the type %s; leave out the message name, which is only for Protobuf", s.key, s.format)
	}
	e := &Encoder{schema: s, id: s.key.id, guid: guid}
	err = r.runCompiler(ctx, func(j *job) (err error) {
		e.encode, e.name, err = s.codec.encoder(j, choice.Message)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("%v: %w", s.key, err)
	}
	return e, nil
}

// choose bypasses the gate and the cached errors, because a publisher may have registered the schema a moment ago.
func (r *Registry) choose(ctx context.Context, choice Choice) (_ *compiled, guid string, err error) {
	key := schemaKey{id: choice.ID, subject: choice.Subject}
	var doc *document
	switch {
	case choice.Version < 0:
		return nil, "", errors.New("the version of a subject must be a positive number")
	case choice.GUID != "":
		data, err := parseGUID(choice.GUID)
		if err != nil {
			return nil, "", err
		}
		guid = formatUUID(data)
		key = schemaKey{guid: guid}
	case choice.ID == 0 && choice.Subject != "":
		if doc, err = r.client.version(ctx, choice.Subject, choice.Version, ""); err != nil {
			return nil, "", err
		}
		if !isID(doc.ID) {
			return nil, "", errNotRegistry
		}
		key.id = doc.ID
		guid = doc.GUID
	case !isID(choice.ID):
		return nil, "", fmt.Errorf("name a subject, or a schema id from 1 to %d", math.MaxInt32)
	}
	if s := r.cache.get(key); s != nil && s.err == nil && (doc == nil || doc.Schema == s.text()) {
		return s, guid, nil
	}
	s := r.load(ctx, key, doc)
	if s.err == nil {
		r.cache.put(s)
	}
	return s, guid, s.err
}

func isID(id int) bool { return id > 0 && id <= math.MaxInt32 }

func parseGUID(text string) ([]byte, error) { return parseUUID(value(strconv.Quote(text))) }

// Name returns the full name of the Protobuf message or the Avro type. It is empty for a type without a name.
func (e *Encoder) Name() string { return e.name }

// HasSameSchema reports whether two encoders have schemas with the same text and the same references.
func (e *Encoder) HasSameSchema(other *Encoder) bool {
	return slices.Equal(e.schema.description.Sources, other.schema.description.Sources)
}

// Detach splits a result of Encode into the value of the header that names its schema, and the remaining data. The header
// has the schema's GUID, as with Confluent's serializers, unless the schema was chosen by id or the registry has no GUIDs.
func (e *Encoder) Detach(encoded []byte) (header, data []byte) {
	rest := avroReader{rest: encoded[prefixBytes:]}
	if e.schema.format == formatProtobuf {
		for count, _ := rest.long(); count > 0; count-- { // Encode has written valid message indexes
			_, _ = rest.long()
		}
	}
	end := len(encoded) - len(rest.rest)
	if guid, err := parseGUID(e.guid); err == nil {
		return slices.Concat([]byte{1}, guid, encoded[prefixBytes:end]), rest.rest
	}
	return encoded[:end:end], rest.rest
}

// Encode converts one JSON value without contacting the registry. It calls reserve as Decode does. If the schema
// was chosen by its GUID, the result is valid only after Detach.
func (e *Encoder) Encode(text []byte, reserve func(bytes int) error) ([]byte, error) {
	encoded, err := e.EncodeLike(text, recordjson.Decoded{}, reserve)
	return encoded.Data, err
}

// EncodeLike is Encode, but imitates the serializer that has written model. The model may be zero.
func (e *Encoder) EncodeLike(text []byte, model recordjson.Decoded, reserve func(bytes int) error) (Encoded, error) {
	if len(text) > InputBytesMax {
		return Encoded{}, errInputSize
	}
	j := &job{reserve: reserve, decimals: model.Decimals}
	err := j.run(func() error {
		v, err := j.parse(text)
		if err != nil {
			return err
		}
		if err := j.checkInput(v); err != nil {
			return err
		}
		j.grow(min(prefixBytes+len(v), OutputBytesMax))
		j.write(binary.BigEndian.AppendUint32([]byte{0}, uint32(e.id)))
		return e.encode(j, v)
	})
	switch {
	case j.err != nil:
		return Encoded{}, j.err
	case err != nil:
		return Encoded{}, fmt.Errorf("the JSON does not fit %v: %w", e.schema.key, err)
	}
	return Encoded{j.out, j.doubt}, nil
}
