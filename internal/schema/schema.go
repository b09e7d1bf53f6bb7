// Package schema converts between JSON and Confluent's wire format, with the schemas of a schema registry. The JSON form
// of each type is specified in docs/reference/schemas.md.
//
//	| 0 (1 byte) | schema id (4 bytes, big endian) | message indexes (only Protobuf) | payload |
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
	"time"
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

const prefixBytes = 5

// ErrUnavailable means that the registry failed or refused the login, as opposed to bad input.
var ErrUnavailable = errors.New("the schema registry is unavailable")

// A codec converts the payloads of one schema, and appends the result to the output of a job.
type codec interface {
	decode(j *job, payload []byte) (message string, err error)
	encoder(j *job, message string) (encodeFunc, error)
}

type encodeFunc func(j *job, v value) error

// IsEncoded reports whether data has the prefix of the wire format. Registries assign only positive ids, so small
// 8-byte integers, which begin with five zeros, do not have it.
func IsEncoded(data []byte) bool {
	return len(data) >= prefixBytes && data[0] == 0 && binary.BigEndian.Uint32(data[1:]) != 0
}

// Decoded is a key or a value as JSON.
type Decoded struct {
	JSON    []byte // compact and valid UTF-8
	ID      int    // also set with an error
	Type    string // AVRO, PROTOBUF or JSON
	Message string // full name of the Protobuf message
}

// Decode converts data from the wire format. Before it allocates memory, it calls reserve, unless that is nil, with the
// total that the call needs so far. An error of reserve is returned unchanged.
func (r *Registry) Decode(ctx context.Context, data []byte, reserve func(bytes int) error) (Decoded, error) {
	if !IsEncoded(data) {
		return Decoded{}, errors.New("the data does not begin with a zero byte and a schema id")
	}
	decoded := Decoded{ID: int(binary.BigEndian.Uint32(data[1:]))}
	if len(data) > InputBytesMax {
		return decoded, errInputSize
	}
	s, err := r.lookup(ctx, decoded.ID)
	if err != nil {
		return decoded, err
	}
	decoded.Type = s.format
	j := &job{reserve: reserve, interrupted: ctx.Err}
	err = j.run(func() (err error) {
		j.grow(min(len(data)+len(data)/2+128, OutputBytesMax))
		decoded.Message, err = s.codec.decode(j, data[prefixBytes:])
		return err
	})
	switch {
	case j.err != nil:
		return decoded, j.err
	case err != nil:
		return decoded, fmt.Errorf("the data cannot be decoded with schema %d: %w", s.id, err)
	}
	decoded.JSON = j.out
	return decoded, nil
}

// Choice selects a registered schema.
type Choice struct {
	Subject string
	Version int    // 0 for the latest version
	ID      int    // used if Subject is empty
	Message string // Protobuf message; empty for the first message of the schema
}

// An Encoder converts JSON to the wire format of one schema. It is safe for concurrent use.
type Encoder struct {
	id     int
	encode encodeFunc
}

// Encoder returns an encoder for a schema. The version of a subject is requested from the registry each time.
func (r *Registry) Encoder(ctx context.Context, choice Choice) (*Encoder, error) {
	s, err := r.choose(ctx, choice)
	if err != nil {
		return nil, err
	}
	if choice.Message != "" && s.format != formatProtobuf {
		return nil, fmt.Errorf("schema %d has the type %s; leave out the message name, which is only for Protobuf", s.id, s.format)
	}
	var encode encodeFunc
	err = r.runCompiler(ctx, func(j *job) (err error) {
		encode, err = s.codec.encoder(j, choice.Message)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("schema %d: %w", s.id, err)
	}
	return &Encoder{id: s.id, encode: encode}, nil
}

// choose bypasses the gate and the cached errors, because a publisher may have registered the schema a moment ago.
func (r *Registry) choose(ctx context.Context, choice Choice) (_ *compiled, err error) {
	var doc *document
	switch {
	case choice.Version < 0:
		return nil, errors.New("the version of a subject must be a positive number")
	case choice.Subject != "":
		if doc, err = r.client.version(ctx, choice.Subject, choice.Version, ""); err != nil {
			return nil, err
		}
		if !isID(doc.ID) {
			return nil, errNotRegistry
		}
		choice.ID = doc.ID
	case !isID(choice.ID):
		return nil, fmt.Errorf("name a subject, or a schema id from 1 to %d", math.MaxInt32)
	}
	if s := r.cache.get(choice.ID); s != nil && s.err == nil {
		return s, nil
	}
	s := r.load(ctx, choice.ID, doc)
	if s.err == nil {
		r.cache.put(s)
	}
	return s, s.err
}

func isID(id int) bool { return id > 0 && id <= math.MaxInt32 }

// Encode converts one JSON value without contacting the registry. It calls reserve as Decode does.
func (e *Encoder) Encode(text []byte, reserve func(bytes int) error) ([]byte, error) {
	if len(text) > InputBytesMax {
		return nil, errInputSize
	}
	j := &job{reserve: reserve}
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
		return nil, j.err
	case err != nil:
		return nil, fmt.Errorf("the JSON does not fit schema %d: %w", e.id, err)
	}
	return j.out, nil
}
