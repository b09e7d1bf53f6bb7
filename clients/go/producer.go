package trunkline

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/clients/go/internal/link"
	"github.com/trunkline-mq/trunkline/clients/go/internal/producer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/record/codec"
)

// Codec is the compression of a Producer's batches.
type Codec = record.Codec

// The codecs. Consumers of this client decompress all of them.
const (
	NoCompression = record.CodecNone
	Gzip          = record.CodecGzip
	Snappy        = record.CodecSnappy
	LZ4           = record.CodecLZ4
	Zstd          = record.CodecZstd
)

// Acks selects which acknowledgement a Producer waits for.
type Acks string

const (
	// AcksAll waits until a record is as durable as the settings of its topic require. This is the default.
	AcksAll Acks = "all"
	// AcksLeader waits for the partition's leader only. With one broker, this is the same as AcksAll.
	AcksLeader Acks = "1"
	// AcksNone waits only until the server has read the record. Failures are not reported, and the Ack has no offset.
	AcksNone Acks = "0"
)

// ProducerOption changes how a Producer works.
type ProducerOption func(*producerOptions)

type producerOptions producer.Options

const (
	batchBytesDefault  = 1 << 20  // the default of message.bytes, above which the server refuses a batch
	batchBytesLeast    = 1 << 10  // the lowest value of message.bytes
	bufferBytesDefault = 32 << 20 // enough for the batches in flight of ten partitions; more memory is not faster
)

// WithAcks sets which acknowledgement a producer waits for.
func WithAcks(a Acks) ProducerOption { return func(o *producerOptions) { o.Acks = string(a) } }

// WithCompression compresses batches. A batch that would not become smaller is sent uncompressed.
func WithCompression(c Codec) ProducerOption { return func(o *producerOptions) { o.Codec = c } }

// WithLinger lets a batch that is not full wait for more records. The default is 0: a record is sent at once, and
// records that are produced while batches are in flight form the next batch.
func WithLinger(d time.Duration) ProducerOption {
	return func(o *producerOptions) { o.Linger = max(d, 0) }
}

// WithBatchBytes sets the largest size of a batch before compression, 1 MiB by default. The topic's message.bytes and
// the server's largest payload limit it too. A larger record gets its own batch.
func WithBatchBytes(n int) ProducerOption {
	return func(o *producerOptions) { o.BatchBytes = max(n, batchBytesLeast) }
}

// WithBufferBytes limits the bytes of records without an outcome, 32 MiB by default. At the limit, Produce waits. A
// larger record is sent alone.
func WithBufferBytes(n int64) ProducerOption {
	return func(o *producerOptions) { o.BufferBytes = max(n, 1) }
}

// RetryUnknown selects what happens to records whose outcome is unknown, because the connection ended or the server
// could not confirm the write. By default they are sent again. Without idempotence, some may then be stored twice.
// With RetryUnknown(false) their callback gets an error that matches ErrOutcomeUnknown.
func RetryUnknown(again bool) ProducerOption {
	return func(o *producerOptions) { o.RetryUnknown = again }
}

// WithIdempotence selects whether batches carry sequence numbers, by which the server recognizes a batch that is sent
// again. It is on by default, and has no effect with AcksNone.
func WithIdempotence(on bool) ProducerOption { return func(o *producerOptions) { o.Idempotent = on } }

// RetryIf limits retries to failures for which f returns true. The default is every temporary failure, including a full
// disk. f gets a *ServerError or a *LinkError and must not block. Batches that the server did not write because an
// earlier one had failed are always sent again.
func RetryIf(f func(error) bool) ProducerOption {
	return func(o *producerOptions) { o.RetryIf = f }
}

// WithRecordTimeout sets the longest time for the delivery of a record, starting with Produce. By default there is no
// limit, and records are tried until the context of Close ends.
func WithRecordTimeout(d time.Duration) ProducerOption {
	return func(o *producerOptions) { o.Timeout = max(d, 0) }
}

// ErrBufferFull is returned by TryProduce if there is no room.
var ErrBufferFull = errors.New("buffer is full")

// ProduceError explains why a record was not acknowledged. Unless it matches ErrOutcomeUnknown, the record was
// certainly not written.
type ProduceError struct {
	Topic     string
	Partition PartitionID // -1: not known
	Tries     int
	Unknown   bool // the record may be in the log
	Err       error
}

// Error describes the failure and says whether the record may have been written.
func (e *ProduceError) Error() string {
	where := e.Topic
	if e.Partition >= 0 {
		where = fmt.Sprintf("%s/%d", e.Topic, e.Partition)
	}
	if e.Unknown {
		return fmt.Sprintf("produce to %s, tries: %d, outcome unknown: %v", where, e.Tries, e.Err)
	}
	return fmt.Sprintf("produce to %s, tries: %d: %v", where, e.Tries, e.Err)
}

// Unwrap returns the last failure.
func (e *ProduceError) Unwrap() error { return e.Err }

// Is makes errors.Is match ErrOutcomeUnknown if the record may be in the log.
func (e *ProduceError) Is(target error) bool { return target == ErrOutcomeUnknown && e.Unknown }

// LostError reports records without a callback that were not acknowledged. It matches the same errors as the first
// failure.
type LostError struct {
	Records int   // number of records
	First   error // a *ProduceError
}

// Error returns the number of failed records and the first failure.
func (e *LostError) Error() string {
	if e.Records == 1 {
		return e.First.Error()
	}
	return fmt.Sprintf("%d records were not acknowledged, the first of them: %v", e.Records, e.First)
}

// Unwrap returns the first failure.
func (e *LostError) Unwrap() error { return e.First }

// lostRecords collects the failures of records without a callback.
type lostRecords struct {
	mu    sync.Mutex
	count int   // guarded by mu
	first error // guarded by mu
}

func (l *lostRecords) add(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.count++; l.first == nil {
		l.first = err
	}
}

// moveTo adds the collected failures to another collection.
func (l *lostRecords) moveTo(to *lostRecords) {
	l.mu.Lock()
	count, first := l.count, l.first
	l.count, l.first = 0, nil
	l.mu.Unlock()
	to.mu.Lock()
	defer to.mu.Unlock()
	if to.count += count; to.first == nil {
		to.first = first
	}
}

// err returns the collected failures as one error, or nil, and forgets them.
func (l *lostRecords) err() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.count == 0 {
		return nil
	}
	err := &LostError{Records: l.count, First: l.first}
	l.count, l.first = 0, nil
	return err
}

// Producer collects records into batches and keeps up to three batches per partition in flight, or five with replicas.
// The server writes no batch after one that failed. So records for one partition are stored in the order of the calls,
// even if batches are sent again.
//
// A Producer is idempotent: a batch that is sent again is stored once, also after a restart of the server or a change
// of the leader. A retry can store records twice only in these cases:
//   - Idempotence is turned off.
//   - The record is sent singly, because it creates its topic, or because its partitioner is called and the server
//     is tlfake, which has no LOCATE.
//   - The partition has forgotten the producer between two attempts: after 24 hours, or 9,000 other producers.
//   - Between two attempts, the batch was deleted from the log, and then the server was restarted.
//
// Records with equal keys go to the same partition. The client computes it from the topic's plan. If only the server
// can evaluate the plan, the client asks it for the partitions of many keys at once. When the plan changes, records in
// flight are assigned to partitions again.
type Producer struct {
	client *Client
	core   *producer.Producer
	lost   lostRecords
}

// NewProducer returns a producer. It connects when it has something to send. The caller must close it.
func (c *Client) NewProducer(opts ...ProducerOption) (*Producer, error) {
	opt := producerOptions{
		Acks: string(AcksAll), BatchBytes: batchBytesDefault, BufferBytes: bufferBytesDefault,
		Idempotent: true, RetryUnknown: true, MetadataAge: c.opt.metadataAge,
	}
	for _, o := range opts {
		o(&opt)
	}
	switch Acks(opt.Acks) {
	case AcksAll:
		opt.Acks = "" // AcksAll is the server's default
	case AcksNone:
		opt.Idempotent = false // a failure is not reported, and its gap would block all later batches
	case AcksLeader:
	default:
		return nil, invalid("acks %q; use AcksAll, AcksLeader or AcksNone", opt.Acks)
	}
	if _, err := codec.NewPacker(opt.Codec); err != nil {
		return nil, invalid("compression: %v", err)
	}
	p := &Producer{client: c}
	session := func() *link.Session {
		return link.NewSession(link.NewDialer(&c.opt.Options, "producer", true), &publisherLink{c, true})
	}
	p.core = producer.New(producerHost{p}, session, &c.opt.Options, producer.Options(opt))
	if err := c.add(p); err != nil {
		return nil, err
	}
	return p, nil
}

// Produce queues a record for an address such as "orders", "orders#key" or "orders/2", and copies its data. It waits
// only for buffer space and for the topic's metadata, until ctx ends. After Produce has returned nil, the end of ctx
// does not stop the delivery of the record.
//
// If Produce returns nil, done is called exactly once; otherwise never. The calls for one partition come in the order
// of its records, unless one fails. They run on a goroutine of the producer, so done must not block, produce, flush or
// close. If done is nil, Flush and Close return the record's failure.
func (p *Producer) Produce(ctx context.Context, address string, m *Message, done func(Ack, error)) error {
	var completion link.Completion
	if done != nil {
		completion = ackFunc(done)
	}
	if len(m.Headers) == 0 {
		r := m.record()
		return p.core.Produce(ctx, address, &r, completion)
	}
	if len(m.Headers) > record.HeadersMax { // the server would refuse the other records of its batch too
		return fmt.Errorf("%w: %d headers, the server accepts %d", ErrTooLarge, len(m.Headers), record.HeadersMax)
	}
	e := encode(m)
	defer e.release()
	return p.core.Produce(ctx, address, &e.record, completion)
}

// TryProduce works like Produce but returns ErrBufferFull instead of waiting for buffer space.
func (p *Producer) TryProduce(ctx context.Context, address string, m *Message, done func(Ack, error)) error {
	size := len(m.Key) + len(m.Value)
	for i := range m.Headers {
		size += len(m.Headers[i].Name) + len(m.Headers[i].Value)
	}
	if !p.core.Fits(size, len(m.Headers)) {
		return ErrBufferFull
	}
	return p.Produce(ctx, address, m, done)
}

// ProduceSync produces a record and waits for its outcome. If ctx ends first, the error matches ErrOutcomeUnknown,
// because the record may still be written.
func (p *Producer) ProduceSync(ctx context.Context, address string, m *Message) (Ack, error) {
	acks, err := p.ProduceAll(ctx, address, m)
	if err != nil {
		return Ack{}, err
	}
	return acks[0], nil
}

// ProduceAll produces several records to one address and waits for their outcomes. It returns the acks in the order of
// the records, and the first error. The ack of a failed record is zero. If a record cannot be queued, ProduceAll does
// not try the records after it, and their acks are zero, too.
func (p *Producer) ProduceAll(ctx context.Context, address string, messages ...*Message) ([]Ack, error) {
	acks, errs := make([]Ack, len(messages)), make([]error, len(messages))
	var left atomic.Int64
	left.Store(int64(len(messages)) + 1)
	all := make(chan struct{})
	complete := func(n int64) {
		if left.Add(-n) == 0 {
			close(all)
		}
	}
	for i, m := range messages {
		err := p.Produce(ctx, address, m, func(ack Ack, err error) {
			acks[i], errs[i] = ack, err
			complete(1)
		})
		if err != nil {
			errs[i] = err
			complete(int64(len(messages) - i))
			break
		}
	}
	complete(1)
	select {
	case <-all:
	case <-ctx.Done():
		select {
		case <-all:
		default:
			return make([]Ack, len(acks)), fmt.Errorf("%w: %w", ErrOutcomeUnknown, context.Cause(ctx))
		}
	}
	for _, err := range errs {
		if err != nil {
			return acks, err
		}
	}
	return acks, nil
}

// Buffered returns the number of bytes that were produced and have no outcome yet.
func (p *Producer) Buffered() int64 { return p.core.Buffered() }

// Flush waits until every record produced before the call has its outcome and its callback has returned. It does not
// wait for later records. Failures of records without a callback since the last Flush are returned as one *LostError.
func (p *Producer) Flush(ctx context.Context) error {
	return joinErrors(p.core.Flush(ctx), p.lost.err())
}

// joinErrors works like errors.Join but returns a single error unchanged.
func joinErrors(a, b error) error {
	switch {
	case a == nil:
		return b
	case b == nil:
		return a
	}
	return errors.Join(a, b)
}

// Close flushes until ctx ends and then ends the producer. Records without an outcome fail with ErrClosed, and also
// with ErrOutcomeUnknown if they were sent. Close returns the error of Flush, including failures of records without a
// callback. It may be called more than once.
func (p *Producer) Close(ctx context.Context) error {
	p.core.Refuse()
	err := p.core.Flush(ctx)
	p.close()
	return joinErrors(err, p.lost.err())
}

// close ends the producer without a flush, and waits for its goroutines.
func (p *Producer) close() {
	p.client.drop(p)
	p.core.Close()
}

// producerHost connects a producer's core with its client.
type producerHost struct{ p *Producer }

func (h producerHost) Describe(ctx context.Context, topic string) (*producer.Topic, error) {
	m, err := h.p.client.Metadata(ctx, topic)
	if err != nil {
		return nil, err
	}
	t := &m.Topics[0]
	switch {
	case t.Error == errcode.UnknownTopic:
		return nil, nil
	case t.Error != "":
		return nil, topicError(t.Error, "produce", topic)
	case t.Plan == nil || len(t.Partitions) == 0:
		return nil, violation("METADATA has no plan or no partitions of %s", topic)
	}
	out := &producer.Topic{
		Placement: *h.placement(m, t), Plan: partition.Plan{
			Version: t.Plan.Version, Kind: t.Plan.Kind, Partitions: t.Plan.Partitions,
		}, Partitions: len(t.Partitions),
		Compacted: t.Settings["cleanup"] != nil && t.Settings["cleanup"] != "delete",
	}
	if n, ok := t.Settings["message.bytes"].(json.Number); ok {
		if v, err := n.Int64(); err == nil {
			out.MessageBytes = int(v)
		}
	}
	return out, nil
}

func (h producerHost) Survey(ctx context.Context, topics []string, apply func(string, *producer.Placement)) {
	h.p.client.survey(ctx, topics, func(m *Metadata, t *Topic) { apply(t.Name, h.placement(m, t)) })
}

func (h producerHost) placement(m *Metadata, t *Topic) *producer.Placement {
	brokers, leaders := h.p.client.placement(m, t)
	return &producer.Placement{Brokers: brokers, Leaders: leaders, Terms: t.terms()}
}

func (h producerHost) MaxPayload() int { return int(h.p.client.maxPayload.Load()) }

func (h producerHost) Produced(p producer.Produced) {
	if hook := h.p.client.opt.hooks.Produced; hook != nil {
		hook(Produced(p))
	}
}

func (h producerHost) Retried(r producer.Retried) {
	if hook := h.p.client.opt.hooks.Retried; hook != nil {
		hook(Retried(r))
	}
}

func (h producerHost) Failure(f producer.Failure) error { return (*ProduceError)(&f) }
func (h producerHost) Lost(err error)                   { h.p.lost.add(err) }
