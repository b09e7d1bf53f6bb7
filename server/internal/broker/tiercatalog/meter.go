package tiercatalog

import (
	"context"
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/plugins/objects"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
)

type requestKind int

const (
	kindGet requestKind = iota
	kindPut
	kindList
	kindDelete
	kindCount
)

var kindNames = [kindCount]string{"get", "put", "list", "delete"}

// Traffic counts the requests of one kind since the broker's start.
type Traffic struct {
	Kind     string
	Requests int64
	Errors   int64 // a missing or archived object and an unmet condition are none
	Bytes    int64 // of objects
}

// Meter is an objects.Store that counts the requests to another one, and notices when they fail.
type Meter struct {
	store  objects.Store
	counts [kindCount]struct{ requests, errors, bytes atomic.Int64 }

	mu      sync.Mutex // guards the rest; no other lock is taken under it
	outage  outage
	lastGet time.Time // when one has last succeeded
}

// outage ends with the success of a kind that has failed, so reads do not hide a refusal of writes.
type outage struct {
	err   error // the newest
	at    time.Time
	kinds [kindCount]bool
}

const (
	// outageTime is how long a failure counts if no request repeats it.
	outageTime = time.Minute
	// A request that its caller ends within fairTime says nothing about the bucket.
	fairTime = time.Second

	checkKey   = objects.ProbePrefix + "check" // it is never written
	checkPause = 5 * time.Second
	checkTime  = 10 * time.Second
	idleTime   = verdictAgeMax + checkPause // so the reads of a token replace the check
)

var errNoAnswer = errors.New("it does not answer in time")

// NewMeter makes no request.
func NewMeter(store objects.Store) *Meter { return &Meter{store: store} }

// Traffic returns the counts of all kinds.
func (m *Meter) Traffic() (all []Traffic) {
	for kind, name := range kindNames {
		c := &m.counts[kind]
		all = append(all, Traffic{name, c.requests.Load(), c.errors.Load(), c.bytes.Load()})
	}
	return all
}

// Failure returns why the bucket fails now, or nil. It makes no request.
func (m *Meter) Failure() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if time.Since(m.outage.at) > outageTime {
		m.outage = outage{}
	}
	return m.outage.err
}

// Check reads from the bucket whenever it is idle or failing, until ctx ends. The bucket's store is m.
func (m *Meter) Check(ctx context.Context, bucket *tier.Bucket) {
	for ctx.Err() == nil {
		if m.Failure() != nil || m.isIdle() {
			short, cancel := context.WithTimeout(ctx, checkTime)
			_, _, _ = bucket.Read(short, checkKey) // Get notes the result
			cancel()
		}
		_ = backoff.Sleep(ctx, checkPause)
	}
}

func (m *Meter) isIdle() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return time.Since(m.lastGet) >= idleTime
}

// begin counts a request, and returns the function for its result.
func (m *Meter) begin(ctx context.Context, kind requestKind) (end func(error)) {
	m.counts[kind].requests.Add(1)
	began := time.Now()
	return func(err error) {
		took := time.Since(began)
		isAbandoned := ctx.Err() != nil && (took < fairTime || errors.Is(context.Cause(ctx), context.Canceled))
		switch {
		case err == nil, errors.Is(err, objects.ErrMissing), errors.Is(err, objects.ErrConflict), errors.Is(err, objects.ErrArchived):
			m.noteSuccess(kind)
		case isAbandoned:
		case took < checkTime && tier.IsRoutineFailure(ctx, err):
			m.counts[kind].errors.Add(1)
		case ctx.Err() == nil:
			m.noteFailure(kind, err)
		default:
			m.noteFailure(kind, errNoAnswer)
		}
	}
}

func (m *Meter) noteSuccess(kind requestKind) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if kind == kindGet {
		m.lastGet = time.Now()
	}
	if m.outage.kinds[kind] {
		m.outage = outage{}
	}
}

func (m *Meter) noteFailure(kind requestKind, err error) {
	m.counts[kind].errors.Add(1)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.outage.err = err
	m.outage.at = time.Now()
	m.outage.kinds[kind] = true
}

// Put implements objects.Store.
func (m *Meter) Put(ctx context.Context, upload objects.Upload) (objects.Version, error) {
	end := m.begin(ctx, kindPut)
	var failedLocally atomic.Bool
	upload.Body = &meteredReader{upload.Body, &m.counts[kindPut].bytes, func(error) { failedLocally.Store(true) }}
	version, err := m.store.Put(ctx, upload)
	if !failedLocally.Load() {
		end(err)
	}
	return version, err
}

// Get implements objects.Store.
func (m *Meter) Get(ctx context.Context, key string, from, length int64) (io.ReadCloser, objects.Info, error) {
	end := m.begin(ctx, kindGet)
	body, info, err := m.store.Get(ctx, key, from, length)
	end(err)
	if err != nil {
		return nil, info, err
	}
	return struct {
		io.Reader
		io.Closer
	}{&meteredReader{body, &m.counts[kindGet].bytes, end}, body}, info, nil
}

// List implements objects.Store.
func (m *Meter) List(ctx context.Context, prefix, after string, limit int) ([]objects.Info, error) {
	end := m.begin(ctx, kindList)
	page, err := m.store.List(ctx, prefix, after, limit)
	end(err)
	return page, err
}

// Delete implements objects.Store.
func (m *Meter) Delete(ctx context.Context, key string) error {
	end := m.begin(ctx, kindDelete)
	err := m.store.Delete(ctx, key)
	end(err)
	return err
}

type meteredReader struct {
	source  io.Reader
	bytes   *atomic.Int64
	onError func(error)
}

func (r *meteredReader) Read(p []byte) (int, error) {
	n, err := r.source.Read(p)
	r.bytes.Add(int64(n))
	if err != nil && !errors.Is(err, io.EOF) {
		r.onError(err)
	}
	return n, err
}
