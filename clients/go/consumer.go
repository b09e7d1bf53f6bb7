package trunkline

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"iter"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/clients/go/internal/fetch"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// ConsumerOption changes how a Consumer works.
type ConsumerOption func(*consumerOptions)

type consumerOptions fetch.Options

const (
	fetchBytesDefault    = 8 << 20
	prefetchBytesDefault = 32 << 20
	fetchWaitDefault     = 5 * time.Second
	fetchWaitMost        = time.Minute
	// Only a missing answer shows that a leader is silent, so a longer wait would delay a failover.
	replicatedWaitDefault = time.Second
)

// WithFetchBytes limits the bytes that one request fetches, 8 MiB by default. A larger batch is delivered nevertheless.
// The records of one partition from one request share one block of memory. It is released when none of them is
// referenced any more. To keep only a few records, keep their Clone.
func WithFetchBytes(n int64) ConsumerOption {
	return func(o *consumerOptions) { o.FetchBytes = min(max(n, 1), fetch.FetchBytesMax) }
}

// WithPrefetchBytes limits the bytes that are fetched but not yet handed over, 32 MiB by default. One larger batch is
// allowed, or one per broker in a cluster.
func WithPrefetchBytes(n int64) ConsumerOption {
	return func(o *consumerOptions) { o.PrefetchBytes = max(n, 1) }
}

// WithFetchWait sets how long the server may wait for new records before it sends an empty answer. The default is 5 s,
// or 1 s for replicated partitions. The maximum is a minute. It does not delay records: the server sends them as soon as
// they exist. A consumer needs about this time to notice a silent leader.
func WithFetchWait(d time.Duration) ConsumerOption {
	return func(o *consumerOptions) {
		o.Wait = min(max(d, time.Millisecond), fetchWaitMost)
		o.ReplicatedWait = o.Wait
	}
}

// UntilLatest ends the consumer after the records that existed when it was created. Then Records ends and Poll returns
// io.EOF. A partition that waits for a Seek past damage counts as read.
func UntilLatest() ConsumerOption { return func(o *consumerOptions) { o.UntilLatest = true } }

// ReuseRecords makes a record and all its data valid only until the next record is requested, by the loop over Records
// or by Poll. Their memory is then reused, which about halves the cost of consuming. To keep a record, keep its Clone.
func ReuseRecords() ConsumerOption { return func(o *consumerOptions) { o.Reuse = true } }

// WithBallast holds 48 MiB of unused memory while the consumer has much to read. The garbage collector of the whole
// process then runs less often. This can make a program that mostly consumes 20 % faster. All consumers share the
// memory. It takes mostly address space, but GOMEMLIMIT counts it. GOGC=200 has most of the effect without this option.
// With ReuseRecords there is little garbage, so neither is needed.
func WithBallast() ConsumerOption { return func(o *consumerOptions) { o.Ballast = true } }

// CorruptError reports data that fails its checksum. The Consumer continues after the damaged data, unless To is -1. In
// that case the start of the next record is unknown, and the partition waits for a Seek past the damage. Other
// partitions continue.
//
// In a replicated partition, the Consumer first makes the leader check the data, so that an intact replica takes over.
// It reports the error if the data is still damaged after that, or if no leader has checked it within 15 s.
type CorruptError struct {
	Topic     string
	Partition PartitionID
	From, To  Offset // the records [From, To); To is -1 if the end of the damage is unknown
	Err       error
}

// Error describes the damage and its position.
func (e *CorruptError) Error() string {
	if e.To < 0 {
		return fmt.Sprintf("%s/%d@%d: the stored batch is damaged, and its end is unknown; seek past it: %v", e.Topic, e.Partition, e.From, e.Err)
	}
	return fmt.Sprintf("%s/%d: records %d to %d are damaged: %v", e.Topic, e.Partition, e.From, e.To-1, e.Err)
}

// Unwrap returns the cause.
func (e *CorruptError) Unwrap() error { return e.Err }

// Is makes errors.Is match ErrCorrupt.
func (e *CorruptError) Is(target error) bool { return target == ErrCorrupt }

// ConsumerPartition is a Consumer's position in a partition.
type ConsumerPartition struct {
	Topic         string
	Partition     PartitionID
	Position      Offset // offset of the next record to hand over
	HighWatermark Offset // last value from the server; -1 before the first
	Paused        bool
	Damaged       bool // the partition waits for a Seek after a *CorruptError whose To is -1
}

// Consumer reads partitions. It fetches batches of records ahead of the caller, and checks and decompresses them. The
// records of one partition arrive in offset order, each once. There is no order between partitions.
//
// The server does not store the positions of a Consumer. The caller saves them, from each record or from Positions, and
// passes them to the next consumer. For a GroupConsumer, the server stores the positions.
//
// Only one goroutine at a time may use Records and Poll. All other methods may be called from any goroutine.
type Consumer struct {
	client  *Client
	fetcher *fetch.Fetcher
	used    atomic.Bool
	decoder decoder // used by the goroutine that iterates

	untilLatest bool // the consumer ends, so all partitions must be online when it begins
}

// NewConsumer returns a consumer of addresses such as "orders", "orders/2", "orders@earliest" or "orders/2@17". Without
// a position, an address starts with the next new record. NewConsumer resolves the positions, and retries until ctx
// ends. It returns ErrNotFound if a topic or partition does not exist, and ErrOffsetOutOfRange if an offset is not in
// the log.
//
// If a partition is offline, the consumer reads the others, and this one when it returns. The logger reports it. With
// UntilLatest, or a position other than an offset, earliest and latest, NewConsumer returns ErrUnavailable instead.
//
// The consumer reads partitions that are added to a topic from their first record, and also a topic that was deleted
// and created again. It notices new partitions and new topics from a failed request, from the next METADATA (see
// WithMetadataAge) and from every new connection.
func (c *Client) NewConsumer(ctx context.Context, addresses []string, opts ...ConsumerOption) (*Consumer, error) {
	if len(addresses) == 0 {
		return nil, invalid("there is no address to consume")
	}
	r := c.newConsumer(opts)
	for _, addr := range addresses {
		if err := r.add(ctx, addr); err != nil {
			return nil, fmt.Errorf("consume %s: %w", addr, err)
		}
	}
	if err := c.add(r); err != nil {
		return nil, err
	}
	r.fetcher.Start()
	return r, nil
}

// newConsumer returns a consumer without addresses that has not started.
func (c *Client) newConsumer(opts []ConsumerOption) *Consumer {
	opt := fetch.Options{
		FetchBytes: fetchBytesDefault, PrefetchBytes: prefetchBytesDefault, Wait: fetchWaitDefault,
		ReplicatedWait: replicatedWaitDefault, MetadataAge: c.opt.metadataAge,
	}
	for _, o := range opts {
		o((*consumerOptions)(&opt))
	}
	return &Consumer{
		client: c, fetcher: fetch.New(fetchHost{c}, &c.opt.Options, opt), decoder: decoder{names: make(names), reuse: opt.Reuse}, untilLatest: opt.UntilLatest,
	}
}

func readAddress(text string) (address.Address, error) {
	if err := checkField("address", text); err != nil {
		return address.Address{}, err
	}
	a, err := address.Parse([]byte(text))
	if err == nil {
		err = a.ForRead()
	}
	if err == nil && address.HasWildcard(a.Topic) {
		return a, invalid("a Consumer takes no wildcards; subscribe, or name each topic")
	}
	if err != nil {
		return a, invalid("%v", err)
	}
	return a, nil
}

func readSeekAddress(text string) (address.Address, error) {
	a, err := readAddress(text)
	if err == nil && a.Position.Kind == address.None {
		err = invalid("%s has no position to go to; add @OFFSET, @earliest, @latest or a time", text)
	}
	return a, err
}

// readPauseAddresses parses and checks all addresses of a Pause or Resume, so that an error changes nothing.
func readPauseAddresses(texts []string, checkConsumed func(*address.Address) error) ([]address.Address, error) {
	all := make([]address.Address, len(texts))
	for i, text := range texts {
		a, err := readAddress(text)
		if err != nil {
			return nil, err
		}
		if a.Position.Kind != address.None {
			return nil, invalid("%s has a position; leave it out", text)
		}
		if err := checkConsumed(&a); err != nil {
			return nil, err
		}
		all[i] = a
	}
	return all, nil
}

// add adds an address before the consumer starts.
func (c *Consumer) add(ctx context.Context, text string) error {
	a, err := readAddress(text)
	if err != nil {
		return err
	}
	topic := string(a.Topic)
	m, err := c.client.Metadata(ctx, topic)
	if err != nil {
		return err
	}
	if code := m.Topics[0].Error; code != "" {
		return topicError(code, "consume", topic)
	}
	list, err := c.client.Offsets(ctx, text)
	if err != nil {
		return err
	}
	positions := make([]fetch.Position, len(list))
	for i, at := range list {
		if !c.untilLatest {
			at.startOffline(a.Position)
		}
		if at.isMissing() {
			return coded(at.Error, fmt.Sprintf("%s/%d, which has the offsets %d to %d", topic, at.Partition, at.LogStart, at.HighWatermark))
		}
		positions[i] = fetch.Position{Partition: at.Partition, Offset: at.Offset, HighWatermark: at.HighWatermark}
	}
	c.fetcher.Add(topic, m.Topics[0].ID, a.Partition, positions)
	return nil
}

// startOffline sets the offset in a partition that is offline, if the last known extent of its log is enough for that.
// Nothing is written until the partition returns.
func (at *PartitionOffset) startOffline(from address.Position) {
	if at.Error != errcode.StorageUnavailable || at.HighWatermark < 0 {
		return
	}
	switch from.Kind {
	case address.Offset:
		at.Offset, at.Error = Offset(from.N), ""
	case address.Earliest:
		at.Offset, at.Error = at.LogStart, ""
	case address.None, address.Latest:
		at.Offset, at.Error = at.HighWatermark, ""
	}
}

// isMissing reports whether the partition or offset does not exist. A damaged record does exist.
func (at *PartitionOffset) isMissing() bool {
	return at.Error != "" && (at.Error != errcode.Corrupt || at.Offset < 0)
}

// missingError returns the error of a Seek for which isMissing is true.
func (at *PartitionOffset) missingError() error {
	return coded(at.Error, fmt.Sprintf("partition %d has the offsets %d to %d", at.Partition, at.LogStart, at.HighWatermark))
}

// fetchHost is a client as the host of its consumers' fetchers.
type fetchHost struct{ c *Client }

func (h fetchHost) Describe(ctx context.Context, topics []string) ([]fetch.Topic, error) {
	m, err := h.c.Metadata(ctx, topics...)
	if err != nil {
		return nil, err
	}
	list := make([]fetch.Topic, len(m.Topics))
	for i := range m.Topics {
		list[i] = h.topic(m, &m.Topics[i])
	}
	return list, nil
}

func (h fetchHost) Survey(ctx context.Context, topics []string) (list []fetch.Topic) {
	h.c.survey(ctx, topics, func(m *Metadata, t *Topic) { list = append(list, h.topic(m, t)) })
	return list
}

func (h fetchHost) topic(m *Metadata, t *Topic) fetch.Topic {
	out := fetch.Topic{Name: t.Name, ID: t.ID, Error: t.Error, Terms: t.terms()}
	for i := range t.Partitions {
		out.Partitions = append(out.Partitions, t.Partitions[i].Partition)
		if !h.c.opt.Local {
			out.Followers = append(out.Followers, m.followersIn(h.c.opt.rack, &t.Partitions[i]))
		}
	}
	_, out.Leaders = h.c.placement(m, t)
	return out
}

func (h fetchHost) Verify(ctx context.Context, topic string, id PartitionID, at Offset) error {
	r, err := h.c.Get(ctx, string(address.AppendAddress(nil, topic, id, at)), 1)
	if err != nil {
		return err
	}
	for _, failure := range r.Messages(ctx) {
		err = joinErrors(err, failure)
	}
	return err
}

func (h fetchHost) Clustered() bool { return h.c.clustered.Load() }

func (h fetchHost) Fetched(f fetch.Fetched) {
	if hook := h.c.opt.hooks.Fetched; hook != nil {
		hook(Fetched(f))
	}
}

func (h fetchHost) Gap(topic string, id PartitionID, from, to Offset) error {
	return &GapError{Topic: topic, Partition: id, From: from, To: to}
}

func (h fetchHost) Corrupt(topic string, id PartitionID, from Offset, err error) error {
	return &CorruptError{Topic: topic, Partition: id, From: from, To: -1, Err: err}
}

// checkConsumed returns an error if no partition of an address is consumed.
func (c *Consumer) checkConsumed(a *address.Address) error {
	if !c.fetcher.HasPartition(string(a.Topic), a.Partition) {
		return invalid("%s is not consumed", *a)
	}
	return nil
}

// Seek moves to an address with a position, such as "orders/2@17" or "orders@1h", and discards fetched records. It
// returns ErrOffsetOutOfRange if a partition does not have the offset; then no partition has moved. The server may not
// find the first few offsets after damaged data. Then the consumer reports a *CorruptError, and you can seek to a
// higher offset.
func (c *Consumer) Seek(ctx context.Context, addr string) error {
	a, err := readSeekAddress(addr)
	if err != nil {
		return err
	}
	list, err := c.client.Offsets(ctx, addr)
	if err != nil {
		return fmt.Errorf("seek %s: %w", addr, err)
	}
	to := make(map[PartitionID]Offset)
	for _, at := range list {
		if at.isMissing() {
			return fmt.Errorf("seek %s: %w", addr, at.missingError())
		}
		to[at.Partition] = at.Offset
	}
	if err := c.checkConsumed(&a); err != nil {
		return err
	}
	c.fetcher.Seek(string(a.Topic), to)
	return nil
}

// Pause stops the delivery of records of the addresses until Resume. The addresses have no position, as in "orders" or
// "orders/2".
func (c *Consumer) Pause(addresses ...string) error { return c.pause(addresses, true) }

// Resume undoes Pause. No record is skipped.
func (c *Consumer) Resume(addresses ...string) error { return c.pause(addresses, false) }

func (c *Consumer) pause(addresses []string, pause bool) error {
	all, err := readPauseAddresses(addresses, c.checkConsumed)
	if err != nil {
		return err
	}
	for _, a := range all {
		c.fetcher.Pause(string(a.Topic), a.Partition, pause)
	}
	return nil
}

// Partitions returns the consumer's position in each partition, sorted by topic and partition.
func (c *Consumer) Partitions() []ConsumerPartition {
	var list []ConsumerPartition
	for _, s := range c.fetcher.States() {
		list = append(list, ConsumerPartition(s))
	}
	slices.SortFunc(list, func(a, b ConsumerPartition) int {
		return cmp.Or(strings.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
	return list
}

// Positions returns one address per partition. A new consumer of these addresses continues after the records that this
// one has handed over.
func (c *Consumer) Positions() []string {
	var list []string
	for _, p := range c.Partitions() {
		list = append(list, string(address.AppendAddress(nil, p.Topic, p.Partition, p.Position)))
	}
	return list
}

// Buffered returns the number of bytes that were fetched but not handed over yet.
func (c *Consumer) Buffered() int64 { return c.fetcher.Buffered() }

// Close ends the consumer and waits for its goroutines. An iteration in progress ends with ErrClosed. Close may be
// called more than once.
func (c *Consumer) Close() { c.close() }

func (c *Consumer) close() {
	c.client.drop(c)
	c.fetcher.Close()
}

// Records yields records and waits for more until ctx ends or the consumer is closed. The last error that it yields is
// the reason for the end. After other errors it continues: a *CorruptError, a *GapError for records that were deleted
// before they were read, or a *ServerError with Async set, such as TOPIC_DELETED. The loop may continue or break. After
// a break, a new call continues with the next record.
//
// While old records of a tiered topic cannot be read, it yields STORAGE_UNAVAILABLE about once a minute, and retries them.
func (c *Consumer) Records(ctx context.Context) iter.Seq2[*Record, error] {
	return func(yield func(*Record, error) bool) {
		if c.used.Swap(true) {
			yield(nil, invalid("the consumer is being read from by another iteration"))
			return
		}
		defer c.used.Store(false)
		for {
			final, err := c.fill(ctx)
			if err == io.EOF {
				return
			}
			if err != nil {
				if !yield(nil, err) || final {
					return
				}
				continue
			}
			for r := c.decoder.next(); r != nil; r = c.decoder.next() {
				if !yield(r, nil) {
					return
				}
			}
		}
	}
}

// Poll returns up to limit records of one partition, at least one, and waits for them as Records does. The caller may
// keep them unless ReuseRecords is set. Errors are those of Records. The consumer has ended if errors.Is finds
// ErrClosed or io.EOF; an error of ctx ends only this call.
func (c *Consumer) Poll(ctx context.Context, limit int) ([]Record, error) {
	if limit < 1 {
		return nil, invalid("cannot poll %d records; ask for 1 or more", limit)
	}
	if c.used.Swap(true) {
		return nil, invalid("the consumer is being read from by another iteration")
	}
	defer c.used.Store(false)
	for {
		if _, err := c.fill(ctx); err != nil {
			return nil, err
		}
		if some := c.decoder.some(limit); len(some) > 0 {
			return some, nil
		}
	}
}

// fill waits for records and decodes them. final means that the consumer has ended with the error.
func (c *Consumer) fill(ctx context.Context) (final bool, _ error) {
	d := &c.decoder
	for {
		if c.fetcher.IsClosed() {
			return true, ErrClosed
		}
		if err := ctx.Err(); err != nil {
			return true, context.Cause(ctx)
		}
		if d.chunk != nil {
			if ready, err := d.decode(c.fetcher); ready || err != nil {
				return false, err
			}
			c.fetcher.Release(d.chunk, false)
			d.reset(nil)
		}
		chunk, err := c.fetcher.Next(ctx)
		if err != nil {
			return true, err
		}
		if chunk.Err != nil {
			return false, chunk.Err
		}
		d.reset(chunk)
	}
}

// Batches holds record batches of one partition as they are stored. The first may start below From, and the last may
// end after End. Ignore the records outside of this range.
type Batches struct {
	Topic     string
	Partition PartitionID
	From, End Offset // End is -1 if the consumer has no end
	Bytes     []byte // whole batches, whose checksums were not verified
}

// PollBatches returns whole batches, for programs that copy records without reading them. A consumer is read either
// with PollBatches or with Records and Poll.
func (c *Consumer) PollBatches(ctx context.Context) (*Batches, error) {
	if c.used.Swap(true) {
		return nil, invalid("the consumer is being read from by another iteration")
	}
	defer c.used.Store(false)
	for {
		k, err := c.fetcher.Next(ctx)
		if err == nil {
			err = k.Err
		}
		if err != nil {
			return nil, err
		}
		if c.fetcher.Release(k, true) {
			return &Batches{Topic: k.Topic(), Partition: k.Partition(), From: k.From, End: k.End, Bytes: k.Bytes}, nil
		}
	}
}
