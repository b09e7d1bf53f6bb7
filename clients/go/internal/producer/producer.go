// Package producer collects records into batches, assigns them to partitions and delivers them in order.
//
// # Order
//
// Several requests per partition are in flight. They form a chain, and the server writes none after one that failed.
package producer

import (
	"context"
	"errors"
	"maps"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/clients/go/internal/fault"
	"github.com/trunkline-mq/trunkline/clients/go/internal/link"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/record/codec"
)

// Options are immutable once New has read them.
type Options struct {
	Acks         string // acks option of PRODUCE; empty: the server's default
	Codec        record.Codec
	Linger       time.Duration
	BatchBytes   int
	BufferBytes  int64
	Idempotent   bool
	RetryUnknown bool
	RetryIf      func(error) bool // nil: retry every retriable failure
	Timeout      time.Duration    // longest time for the delivery of a record; 0: no limit
	MetadataAge  time.Duration    // in a cluster: time after which the leaders of partitions are requested again
}

// Host is the client that a Producer belongs to.
type Host interface {
	// Describe requests a topic's metadata; nil if the topic does not exist.
	Describe(ctx context.Context, topic string) (*Topic, error)
	// Survey asks several brokers for the leaders of topics, and calls apply for each topic in each answer.
	Survey(ctx context.Context, topics []string, apply func(topic string, at *Placement))
	// MaxPayload returns the largest payload that the server accepts.
	MaxPayload() int
	// Produced is called when a batch has its outcome.
	Produced(Produced)
	// Retried is called before a batch is sent again.
	Retried(Retried)
	// Failure returns the error for a record that was not acknowledged.
	Failure(Failure) error
	// Lost collects the failure of a record without a Completion.
	Lost(err error)
}

// Topic is the metadata that a Producer needs.
type Topic struct {
	Plan         partition.Plan
	Partitions   int
	MessageBytes int // limit for a batch; 0: not known
	Compacted    bool
	Placement
}

// Produced describes a batch whose outcome is known.
type Produced struct {
	Topic     string
	Partition partition.ID // -1: the server chose the partition of each record
	Records   int
	Bytes     int // size as sent, possibly compressed
	Plain     int // size before compression
	Tries     int
	Took      time.Duration // from the first attempt to the outcome
	Err       error         // nil: all records were written; otherwise the first error
}

// Retried describes a batch that will be sent again.
type Retried struct {
	Topic      string
	Partition  partition.ID
	Records    int
	Unknown    bool // its records may be in the log already
	Err        error
	Idempotent bool // the server will recognize the batch
}

// Failure describes a record that was not acknowledged.
type Failure struct {
	Topic     string
	Partition partition.ID // -1: not known
	Tries     int
	Unknown   bool // the record may be in the log
	Err       error
}

// Producer sends the records of all topics. Flush and Close are safe to call concurrently with Produce.
type Producer struct {
	host     Host
	opt      Options
	link     *link.Options
	session  *link.Session // to any server; used for partitions whose leader cannot be reached
	routes   routes
	locator  locator
	identity atomic.Pointer[identity]                  // the identity with which queues begin; nil: none was requested
	topics   atomic.Pointer[map[string]*topicProducer] // topics by name; the map is replaced while mu is held, never changed
	packers  sync.Pool
	batches  sync.Pool
	wg       sync.WaitGroup
	stop     chan struct{} // closed by Close
	ended    sync.Once

	buffer   budget // for the bytes of records without an outcome
	flushes  flushEpochs
	flushing atomic.Int32 // number of Flush calls in progress; meanwhile, batches do not wait for more records
	closing  atomic.Bool
	notSent  error // error for records that were not sent because an earlier one failed

	mu   sync.Mutex
	over bool // guarded by mu; no goroutine is started any more
}

// New returns a Producer. It connects when it has something to send, with a new session or to the leaders of partitions.
// The caller must close the Producer.
func New(host Host, newSession func() *link.Session, shared *link.Options, opt Options) *Producer {
	session := newSession()
	p := &Producer{host: host, opt: opt, link: shared, session: session, stop: make(chan struct{})}
	p.locator.session = newSession()
	p.routes.leaders, p.routes.detour = link.NewLeaders(session), make(chan struct{}, 1)
	p.notSent = shared.Errors.Link(false, errors.New("not sent"))
	p.buffer.limit, p.buffer.room = opt.BufferBytes, make(chan struct{})
	p.flushes.open, p.flushes.ended = make(map[uint64]int), make(chan struct{})
	p.topics.Store(&map[string]*topicProducer{})
	return p
}

// Buffered returns the number of bytes of all records without an outcome.
func (p *Producer) Buffered() int64 { return p.buffer.used.Load() }

// Fits reports whether there is room for a record with this many bytes in its key, value and headers.
func (p *Producer) Fits(size, headers int) bool {
	return p.buffer.fits(p.buffer.used.Load(), size+recordOverhead+headers*headerOverhead)
}

// Produce copies a record into a batch for an address. If it returns nil, done gets the outcome. If done is nil,
// Host.Lost gets the failure. Produce sets the record's key if the address has one, and its timestamp if it has none.
func (p *Producer) Produce(ctx context.Context, addr string, r *record.Record, done link.Completion) error {
	rec := pending{done: done, to: partition.None, size: recordBytes(r)}
	t := (*p.topics.Load())[addr] // the address is the name of a known topic and needs no parsing
	if t == nil || p.closing.Load() {
		name, err := rec.parseAddress(addr, r)
		if err != nil {
			return err
		}
		rec.size = recordBytes(r) // now includes the key from the address
		if t, err = p.topic(name); err != nil {
			return err
		}
	}
	if err := p.buffer.reserve(ctx, p.stop, rec.size); err != nil {
		return err
	}
	if err := t.add(ctx, r, &rec); err != nil {
		p.buffer.release(rec.size)
		return err
	}
	return nil
}

const (
	// recordOverhead is added to the bytes of each record in the buffer, for the memory that the client needs per
	// record. So the limit in bytes also limits the number of empty records.
	recordOverhead = 64
	headerOverhead = 10 // for the lengths of name and value
)

// recordBytes returns the bytes that a record counts against the buffer's limit.
func recordBytes(r *record.Record) int {
	size := len(r.Key) + len(r.Value) + recordOverhead
	for i := range r.Headers {
		size += len(r.Headers[i].Key) + len(r.Headers[i].Value) + headerOverhead
	}
	return size
}

// parseAddress splits an address. It allocates only if the address has a key.
func (rec *pending) parseAddress(addr string, r *record.Record) (topic string, _ error) {
	end := strings.IndexAny(addr, "#/@")
	if end < 0 {
		return addr, nil
	}
	if n, err := strconv.ParseUint(addr[end+1:], 10, 31); err == nil && addr[end] == '/' {
		rec.to = partition.ID(n)
		return addr[:end], nil
	}
	a, err := address.Parse([]byte(addr))
	if err == nil {
		err = a.ForPublish()
	}
	if err != nil {
		return "", fault.Invalid("%v", err)
	}
	if rec.to = a.Partition; a.HasKey {
		if r.Key != nil {
			return "", fault.Invalid("the key is given twice, in the address and in the message")
		}
		r.Key = a.Key
	}
	return addr[:end], nil
}

// topic returns the producer for a topic's records.
func (p *Producer) topic(name string) (*topicProducer, error) {
	if p.closing.Load() {
		return nil, fault.ErrClosed
	}
	if t := (*p.topics.Load())[name]; t != nil {
		return t, nil
	}
	if err := address.ValidTopic(name); err != nil {
		return nil, fault.Invalid("%v", err)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	old := *p.topics.Load()
	if t := old[name]; t != nil {
		return t, nil
	}
	if p.over {
		return nil, fault.ErrClosed
	}
	name = strings.Clone(name) // the caller's string may be part of a larger one, which would stay in memory
	all := maps.Clone(old)
	t := newTopicProducer(p, name)
	p.wg.Go(t.unplaced.run)
	all[name] = t
	p.topics.Store(&all)
	return t, nil
}

// Flush waits until every record produced before the call has its outcome.
func (p *Producer) Flush(ctx context.Context) error {
	p.flushing.Add(1)
	defer p.flushing.Add(-1)
	last := p.flushes.next()
	for _, t := range *p.topics.Load() {
		t.wakeAll()
	}
	return p.flushes.wait(ctx, last)
}

// Refuse makes later calls of Produce fail.
func (p *Producer) Refuse() { p.closing.Store(true) }

// Close ends the producer without a flush, and waits for its goroutines. Records without an outcome fail.
func (p *Producer) Close() {
	p.closing.Store(true)
	p.ended.Do(func() { close(p.stop) })
	p.session.Close() // before the topics, so that requests in flight get their outcome
	p.locator.session.Close()
	p.routes.leaders.Close()
	p.mu.Lock()
	p.over = true
	topics := *p.topics.Load()
	p.mu.Unlock()
	for _, t := range topics {
		t.close()
	}
	p.wg.Wait()
}

// start runs a queue, or shuts it when the producer has ended.
func (p *Producer) start(q *queue) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.over {
		q.shut = true // needs no lock: no other goroutine has the queue yet
		return
	}
	p.wg.Go(q.run)
}

// recycle keeps a batch's memory for reuse, unless a link may still write from it.
func (p *Producer) recycle(b *batch) {
	if b.uses.Load() > 0 {
		return
	}
	if b.packer != nil {
		p.packers.Put(b.packer)
	}
	clear(b.completions)
	*b = batch{builder: b.builder, buf: b.buf, completions: b.completions[:0]}
	p.batches.Put(b)
}

func (p *Producer) packer() (*codec.Packer, error) {
	if packer, ok := p.packers.Get().(*codec.Packer); ok {
		return packer, nil
	}
	return codec.NewPacker(p.opt.Codec)
}
