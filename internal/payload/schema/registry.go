package schema

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/trunkline-mq/trunkline/internal/payload/recordjson"
)

const (
	formatAvro     = "AVRO"
	formatProtobuf = "PROTOBUF"
	formatJSON     = "JSON"
)

// A Registry is a client of one schema registry, with a cache. It is safe for concurrent use.
type Registry struct {
	client    *client
	cache     cache
	gate      gate
	lookups   singleflight.Group
	compiling chan struct{} // semaphore that bounds the memory of the parsers
}

// New validates the configuration, and contacts nothing.
func New(config Config) (*Registry, error) {
	c, err := newClient(config)
	if err != nil {
		return nil, err
	}
	return &Registry{client: c, compiling: make(chan struct{}, 2)}, nil
}

// Close closes the idle connections. Calls in flight continue.
func (r *Registry) Close() { r.client.transport.CloseIdleConnections() }

// Check returns an error unless the registry is reachable and accepts the login.
func (r *Registry) Check(ctx context.Context) error {
	// Listing the subjects would need a permission that decoding does not need.
	_, err := r.client.document(ctx, "/schemas/ids/1")
	if errors.Is(err, errNoPath) {
		if _, err = r.Subjects(ctx); errors.Is(err, errNotFound) {
			return errNotRegistry
		}
	}
	if errors.Is(err, errNotFound) {
		return nil
	}
	return err
}

// Subjects returns the sorted names of the subjects.
func (r *Registry) Subjects(ctx context.Context) ([]string, error) {
	var subjects []string
	if err := r.client.get(ctx, "/subjects", &subjects); err != nil {
		return nil, fmt.Errorf("list the subjects: %w", err)
	}
	slices.Sort(subjects)
	return subjects, nil
}

// HasSubject reports whether a subject has a version.
func (r *Registry) HasSubject(ctx context.Context, subject string) (bool, error) {
	_, err := r.client.version(ctx, subject, 0, "")
	if IsNotFound(err) {
		return false, nil
	}
	return err == nil, err
}

// A schemaKey has either a GUID or an id. An id is unique only within a context of the registry, which finds the context
// by the subject.
type schemaKey struct {
	id      int
	subject string // may be empty
	guid    string
}

func (k schemaKey) String() string { return "schema " + cmp.Or(k.guid, strconv.Itoa(k.id)) }

// number returns the id, or for a GUID a number that stands for it at the gate.
func (k schemaKey) number() int {
	if k.guid == "" {
		return k.id
	}
	return int(crc32.ChecksumIEEE([]byte(k.guid)) >> 1)
}

// compiled is the immutable result of a lookup. It has either a codec or an error.
type compiled struct {
	key         schemaKey
	format      string
	description *recordjson.Schema
	codec       codec
	bytes       int // estimated memory
	err         error
	expires     time.Time // only with an error
}

func (s *compiled) text() string { return s.description.Sources[len(s.description.Sources)-1].Text }

func (r *Registry) lookup(ctx context.Context, key schemaKey) (*compiled, error) {
	if s := r.cache.get(key); s != nil {
		return s, s.err
	}
	if key.guid == "" && !isID(key.id) {
		return nil, fmt.Errorf("%v: %w", key, errNotFound)
	}
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	admitted, reason := r.gate.admit(key.number(), time.Now())
	if !admitted {
		return nil, fmt.Errorf("%v: %w", key, reason)
	}
	var probeTimeout <-chan time.Time
	if reason != nil {
		probeTimeout = time.After(probeWait)
	}
	// Other callers share the lookup, so only LookupTimeout ends it.
	done := r.lookups.DoChan(key.String()+" "+key.subject, func() (any, error) {
		s := r.cache.get(key)
		if s == nil {
			s = r.load(context.WithoutCancel(ctx), key, nil)
			r.cache.put(s)
		}
		return s, s.err
	})
	select {
	case result := <-done:
		return result.Val.(*compiled), result.Err
	case <-probeTimeout:
		return nil, fmt.Errorf("%v: %w", key, reason)
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// load fetches the document of a schema unless it is given, fetches its references, and compiles them.
func (r *Registry) load(ctx context.Context, key schemaKey, doc *document) *compiled {
	ctx, cancel := context.WithTimeoutCause(ctx, LookupTimeout, errNoResponse)
	defer cancel()
	start := time.Now()
	var b bundle
	doc, err := r.client.fetch(ctx, &b, key, doc)
	r.gate.record(key.number(), err, start, time.Now())
	s := &compiled{key: key}
	lifetime := missLifetime
	if err == nil {
		s.format = cmp.Or(doc.SchemaType, formatAvro)
		s.codec, err = r.compile(ctx, s.format, b.sources)
		if err != nil && s.format == formatProtobuf {
			s.codec, err = r.compileDescriptors(ctx, key, err)
		}
		if !IsOutage(err) {
			lifetime = invalidLifetime
		}
	}
	if err != nil {
		s.err = fmt.Errorf("%v: %w", key, err)
		s.expires = time.Now().Add(lifetime)
		return s
	}
	s.description = &recordjson.Schema{Subject: doc.Subject, Sources: b.sources}
	if avro, ok := s.codec.(*avroCodec); ok {
		s.description.Branches = avro.branches
	}
	s.bytes = entryBytes + textCopies*b.bytes + s.codec.memory()
	return s
}

// compileDescriptors is the second attempt for a Protobuf schema, because some registries print a registered descriptor as
// invalid text. It returns textErr if the descriptors do not help.
func (r *Registry) compileDescriptors(ctx context.Context, key schemaKey, textErr error) (codec, error) {
	b := bundle{format: "serialized"}
	if _, err := r.client.fetch(ctx, &b, key, nil); errors.Is(err, ErrUnavailable) {
		return nil, err
	} else if err != nil {
		return nil, textErr
	}
	c, err := r.compile(ctx, formatProtobuf, b.sources)
	if err != nil {
		return nil, textErr
	}
	return c, nil
}

func (r *Registry) runCompiler(ctx context.Context, compile func(*job) error) error {
	select {
	case r.compiling <- struct{}{}:
		defer func() { <-r.compiling }()
	case <-ctx.Done():
		return errTime
	}
	j := &job{}
	return j.run(func() error { return compile(j) })
}

// compile returns the codec for the last of the sources.
func (r *Registry) compile(ctx context.Context, format string, sources []source) (c codec, err error) {
	err = r.runCompiler(ctx, func(j *job) (err error) {
		switch format {
		case formatAvro:
			c, err = compileAvro(j, sources)
		case formatProtobuf:
			c, err = compileProto(ctx, sources)
		case formatJSON:
			c = jsonCodec(sources)
		default:
			err = fmt.Errorf("its type is %q instead of AVRO, PROTOBUF or JSON", format)
		}
		return err
	})
	if err != nil {
		return nil, unusable(err)
	}
	return c, nil
}
