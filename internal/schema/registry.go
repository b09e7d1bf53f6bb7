package schema

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sync/singleflight"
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

// compiled is the immutable result of looking up an id. It has either a codec or an error.
type compiled struct {
	id      int
	format  string
	codec   codec
	bytes   int // estimated memory
	err     error
	expires time.Time // only with an error
}

func (r *Registry) lookup(ctx context.Context, id int) (*compiled, error) {
	if s := r.cache.get(id); s != nil {
		return s, s.err
	}
	if !isID(id) {
		return nil, fmt.Errorf("schema %d: %w", id, errNotFound)
	}
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	admitted, reason := r.gate.admit(id, time.Now())
	if !admitted {
		return nil, fmt.Errorf("schema %d: %w", id, reason)
	}
	var probeTimeout <-chan time.Time
	if reason != nil {
		probeTimeout = time.After(probeWait)
	}
	// Other callers share the lookup, so only LookupTimeout ends it.
	done := r.lookups.DoChan(strconv.Itoa(id), func() (any, error) {
		s := r.cache.get(id)
		if s == nil {
			s = r.load(context.WithoutCancel(ctx), id, nil)
			r.cache.put(s)
		}
		return s, s.err
	})
	select {
	case result := <-done:
		return result.Val.(*compiled), result.Err
	case <-probeTimeout:
		return nil, fmt.Errorf("schema %d: %w", id, reason)
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// load fetches the document of an id unless it is given, fetches its references, and compiles them.
func (r *Registry) load(ctx context.Context, id int, doc *document) *compiled {
	ctx, cancel := context.WithTimeoutCause(ctx, LookupTimeout, errNoResponse)
	defer cancel()
	start := time.Now()
	var err error
	if doc == nil {
		doc, err = r.client.document(ctx, "/schemas/ids/"+strconv.Itoa(id))
	}
	var b bundle
	if err == nil {
		err = r.client.collect(ctx, &b, "", doc)
	}
	r.gate.record(id, err, start, time.Now())
	s := &compiled{id: id, bytes: entryBytes}
	lifetime := missLifetime
	if err == nil {
		lifetime = invalidLifetime
		s.format = cmp.Or(doc.SchemaType, formatAvro)
		s.codec, err = r.compile(ctx, s.format, b.sources)
	}
	if err != nil {
		s.err = fmt.Errorf("schema %d: %w", id, err)
		s.expires = time.Now().Add(lifetime)
		return s
	}
	s.bytes += b.bytes * compiledBytesPerByte
	return s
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
