// Package fetch reads record batches of partitions ahead of the caller. It does not decode the records.
package fetch

import (
	"context"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/clients/go/internal/fault"
	"github.com/trunkline-mq/trunkline/clients/go/internal/link"
	"github.com/trunkline-mq/trunkline/internal/system/wake"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Options are immutable once New has read them.
type Options struct {
	FetchBytes     int64 // limit for the size of one request
	PrefetchBytes  int64 // limit for the bytes that were fetched and not released
	Wait           time.Duration
	ReplicatedWait time.Duration // replaces Wait in requests for replicated partitions; at most Wait
	UntilLatest    bool          // end after the records that exist when a partition is added
	Reuse          bool          // reuse the memory of released chunks
	Ballast        bool          // make the garbage collector run less often while there is much to read
	MetadataAge    time.Duration
	// Outdated is called with the Tag of an Assignment whose topic was created again. It must not block.
	Outdated func(tag any)
}

const (
	// FetchBytesMax is the server's limit for one request.
	FetchBytesMax = 64 << 20
	// firstBytes is the size of the first request. The size doubles after each answer that fills at least half of it.
	// The data of a partition is handed over when all of it has arrived, and the first records should not wait for
	// megabytes.
	firstBytes = 512 << 10
)

// Host is the client that a Fetcher belongs to.
type Host interface {
	// Describe requests the metadata of topics, in the given order.
	Describe(ctx context.Context, topics []string) ([]Topic, error)
	// Survey asks several brokers for the leaders of topics. It returns the topics of all answers.
	Survey(ctx context.Context, topics []string) []Topic
	// Verify reads one record with GET, which makes a broker check its batch.
	Verify(ctx context.Context, topic string, id partition.ID, at record.Offset) error
	// Clustered reports whether there are several brokers.
	Clustered() bool
	// Fetched is called for each block of batches that has arrived.
	Fetched(Fetched)
	// Gap returns the error for records [from, to) that are not in the log any more. If to < from, the log was
	// truncated at to.
	Gap(topic string, id partition.ID, from, to record.Offset) error
	// Corrupt returns the error for damage that begins at an offset and has an unknown end.
	Corrupt(topic string, id partition.ID, from record.Offset, err error) error
}

// Topic is the metadata that a Fetcher needs.
type Topic struct {
	Name       string
	ID         string // empty if the topic does not exist
	Error      errcode.Code
	Partitions []partition.ID
	Leaders    []link.Broker // by index in Partitions; the zero value stands for a broker that is not running; empty: there is only one broker
	Terms      []link.Term   // by index in Partitions
	// Followers has, by index in Partitions, the brokers that are preferred to the leader. It may be empty.
	Followers [][]link.Broker
}

// Fetched describes batches that have arrived.
type Fetched struct {
	Topic         string
	Partition     partition.ID
	Records       int
	Bytes         int // size as received, possibly compressed
	HighWatermark record.Offset
}

// Fetcher fetches from one or more topics. Its methods may be called concurrently, except Next.
type Fetcher struct {
	host  Host
	opt   Options
	link  *link.Options
	stop  chan struct{}
	ended sync.Once
	wg    sync.WaitGroup
	ready chan struct{} // one slot; signals new chunks
	free  sync.Pool     // *[]byte buffers for reuse
	home  *requester    // requests METADATA, and fetches the partitions whose leaders are not connected
	stale atomic.Bool   // the home requester must request METADATA

	suspect chan struct{} // one slot; signals a pending verification; nil until a partition is replicated, then immutable

	sources []*source // changed only by the home requester once it runs

	mu         sync.Mutex
	partitions []*partitionState       // guarded by mu
	byKey      map[key]*partitionState // guarded by mu
	queue      []*Chunk                // guarded by mu
	bytes      int64                   // guarded by mu; size of the chunks that are not released
	reserved   int64                   // guarded by mu; sum of the sizes that the requests in flight ask for
	leaders    []*requester            // guarded by mu; one for each broker that leads partitions or is a chosen follower
	final      error                   // guarded by mu; the error that ended the fetching
}

// source is one address that is read.
type source struct {
	topic string
	only  partition.ID // -1: all
	id    string       // topic id from the last METADATA; empty: the topic does not exist
}

type key struct {
	topic string
	id    partition.ID
}

// partitionState is a partition that is read.
type partitionState struct {
	key
	tag   any          // the Tag in the Assignment
	high  atomic.Int64 // high watermark; -1: unknown
	epoch atomic.Int64 // incremented when fetched records are discarded

	// Guarded by Fetcher.mu.
	position   *cursor       // replaced in each epoch
	next       record.Offset // offset of the next record to fetch
	end        record.Offset // with UntilLatest: offset at which reading ends; otherwise -1
	topicID    string        // of the topic that next belongs to; empty: an assigned partition waits for METADATA
	truncation record.Epoch  // the newest one that next accounts for, or unknownTruncation
	outdated   time.Time     // since when an assigned partition has the id of a deleted topic
	paused     bool
	damaged    bool       // waits for a Seek past damage with an unknown end
	failures   int        // number of failures in a row
	retryAt    time.Time  // time from which the partition may be fetched again
	leader     *requester // nil: the leader is not known, a follower is read, or there is only one broker
	follower   *requester // of choice.broker; nil: there is none
	choice     followerChoice

	leadership   link.Leadership // guarded by Fetcher.mu
	stall        stall           // guarded by Fetcher.mu
	verification verification    // guarded by Fetcher.mu
}

// New returns a Fetcher without partitions.
func New(host Host, shared *link.Options, opt Options) *Fetcher {
	f := &Fetcher{
		host: host, opt: opt, link: shared, stop: make(chan struct{}),
		ready: make(chan struct{}, 1), byKey: make(map[key]*partitionState),
	}
	f.home = newRequester(f)
	return f
}

// Position is where reading begins in a partition.
type Position struct {
	Partition     partition.ID
	Offset        record.Offset
	HighWatermark record.Offset
}

// Add adds a topic and the positions of its partitions. Call it before Start. id is the topic's id. only is the number
// of the partition to read, or -1 for all partitions.
func (f *Fetcher) Add(topic, id string, only partition.ID, positions []Position) {
	f.sources = append(f.sources, &source{topic: topic, only: only, id: id})
	for _, at := range positions {
		p := f.addPartitionLocked(key{topic, at.Partition}, at.Offset)
		p.topicID = id
		p.high.Store(int64(at.HighWatermark))
		if f.opt.UntilLatest {
			p.end = at.HighWatermark
		}
	}
}

// Assignment is a partition that a consumer group assigns while the Fetcher runs.
type Assignment struct {
	Topic     string
	Partition partition.ID
	Offset    record.Offset // offset of the first record to fetch
	Tag       any           // what Chunk.Tag returns for the partition's data
	Seeks     int64         // what Chunk.Seeks returns; the owner raises it when the application seeks
	Paused    bool          // used only by Assign
}

// Assign begins to fetch partitions. If a partition is already fetched, it begins again at the new offset with the new
// tag.
func (f *Fetcher) Assign(all []Assignment) {
	f.mu.Lock()
	f.unassignLocked(all)
	for _, a := range all {
		p := f.addPartitionLocked(key{a.Topic, a.Partition}, a.Offset)
		p.tag = a.Tag
		p.paused = a.Paused
		p.position.seeks = a.Seeks
	}
	f.mu.Unlock()
	f.stale.Store(true)
	f.interrupt()
}

// Rewind works like Seek for the partitions that still have the same tags.
func (f *Fetcher) Rewind(all []Assignment) {
	f.mu.Lock()
	for _, a := range all {
		if p := f.byKey[key{a.Topic, a.Partition}]; p != nil && p.tag == a.Tag {
			p.verification = verification{}
			if a.Seeks != p.position.seeks { // as in Seek, the offset is from the current log
				p.truncation = unknownTruncation
			}
			f.moveLocked(p, a.Offset)
			p.position.seeks = a.Seeks
		}
	}
	f.mu.Unlock()
	f.interrupt()
}

// Unassign stops fetching partitions and discards their fetched records.
func (f *Fetcher) Unassign(all []Assignment) {
	f.mu.Lock()
	f.unassignLocked(all)
	f.mu.Unlock()
	f.interrupt()
}

func (f *Fetcher) unassignLocked(all []Assignment) {
	gone := make(map[*partitionState]bool, len(all))
	for _, a := range all {
		if p := f.byKey[key{a.Topic, a.Partition}]; p != nil {
			gone[p] = true
		}
	}
	f.removeLocked(func(p *partitionState) bool { return gone[p] })
}

// addPartitionLocked adds or replaces a partition.
func (f *Fetcher) addPartitionLocked(at key, from record.Offset) *partitionState {
	p := f.byKey[at]
	if p == nil {
		p = &partitionState{key: at, position: new(cursor)}
		p.high.Store(-1)
		f.byKey[at] = p
		f.partitions = append(f.partitions, p)
	}
	p.end = -1
	p.truncation = unknownTruncation
	f.moveLocked(p, from)
	return p
}

// moveLocked sets the next record of a partition to offset o, and discards its fetched records.
func (f *Fetcher) moveLocked(p *partitionState, o record.Offset) {
	p.epoch.Add(1)
	p.next, p.failures, p.retryAt, p.damaged = o, 0, time.Time{}, false
	p.position.close()
	p.position = &cursor{seeks: p.position.seeks}
	p.position.Store(int64(o))
	f.queue = slices.DeleteFunc(f.queue, func(c *Chunk) bool {
		stale := c.partition == p && c.Err == nil
		if stale {
			f.bytes -= c.size
		}
		return stale
	})
}

// Start begins to fetch.
func (f *Fetcher) Start() {
	f.findLeaders()
	f.wg.Go(f.run)
}

// findLeaders makes the home requester request METADATA before the next FETCH, unless there is only one broker.
func (f *Fetcher) findLeaders() {
	if f.host.Clustered() {
		f.stale.Store(true)
	}
}

// Close ends the fetching and waits for its goroutines. It is safe to call twice.
func (f *Fetcher) Close() {
	f.ended.Do(func() { close(f.stop) })
	f.wg.Wait()
}

// IsClosed reports whether Close was called.
func (f *Fetcher) IsClosed() bool {
	select {
	case <-f.stop:
		return true
	default:
		return false
	}
}

// End makes Next return an error after the chunks that were fetched.
func (f *Fetcher) End(err error) {
	f.mu.Lock()
	f.final = err
	f.mu.Unlock()
	wake.Raise(f.ready)
}

// Report makes Next return a Chunk with an error that does not end the fetching.
func (f *Fetcher) Report(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.pushLocked(&Chunk{Err: err})
}

// HasPartition reports whether a partition is read; id -1 stands for any partition of the topic.
func (f *Fetcher) HasPartition(topic string, id partition.ID) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.selectLocked(topic, id)) > 0
}

func (f *Fetcher) selectLocked(topic string, id partition.ID) []*partitionState {
	var some []*partitionState
	for _, p := range f.partitions {
		if p.topic == topic && (id == partition.None || id == p.id) {
			some = append(some, p)
		}
	}
	return some
}

// Seek moves partitions of a topic and discards their fetched records.
func (f *Fetcher) Seek(topic string, to map[partition.ID]record.Offset) {
	f.mu.Lock()
	for _, p := range f.selectLocked(topic, partition.None) {
		if o, ok := to[p.id]; ok {
			p.verification = verification{}
			p.truncation = unknownTruncation
			f.moveLocked(p, o)
		}
	}
	f.mu.Unlock()
	f.interrupt()
}

// Pause stops or continues the delivery of partitions; id -1 stands for all partitions of the topic.
func (f *Fetcher) Pause(topic string, id partition.ID, pause bool) {
	f.mu.Lock()
	for _, p := range f.selectLocked(topic, id) {
		if p.paused != pause {
			p.paused = pause
			f.moveLocked(p, min(p.position.close(), f.truncatedAtLocked(p)))
		}
	}
	f.mu.Unlock()
	f.interrupt()
}

// State is the progress in a partition.
type State struct {
	Topic         string
	Partition     partition.ID
	Position      record.Offset // offset of the next record to hand over
	HighWatermark record.Offset // last value from the server; -1 before the first
	Paused        bool
	Damaged       bool // the partition waits for a Seek
}

// States returns the progress in each partition.
func (f *Fetcher) States() []State {
	f.mu.Lock()
	defer f.mu.Unlock()
	var list []State
	for _, p := range f.partitions {
		list = append(list, State{
			Topic: p.topic, Partition: p.id, Position: record.Offset(p.position.Load()), HighWatermark: record.Offset(p.high.Load()),
			Paused: p.paused, Damaged: p.damaged,
		})
	}
	return list
}

// Buffered returns the number of bytes that were fetched and not released.
func (f *Fetcher) Buffered() int64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.bytes
}

// interrupt makes all requesters choose partitions again.
func (f *Fetcher) interrupt() {
	wake.Raise(f.ready) // with UntilLatest, Next may have to return io.EOF now
	f.home.interruptFetch()
	f.mu.Lock()
	leaders := slices.Clone(f.leaders)
	f.mu.Unlock()
	for _, r := range leaders {
		r.interruptFetch()
	}
}

// interruptFetch makes a requester choose partitions again. It sends a PING, because any command ends a waiting FETCH.
func (r *requester) interruptFetch() {
	wake.Raise(r.wake)
	r.mu.Lock()
	w := r.waiting
	r.mu.Unlock()
	if w != nil {
		_, _ = io.WriteString(w, "PING\r\n") // if this fails, the FETCH fails too
	}
}

// wakeLocked wakes the requesters that wait for room or for something to fetch.
func (f *Fetcher) wakeLocked() {
	wake.Raise(f.home.wake)
	for _, r := range f.leaders {
		wake.Raise(r.wake)
	}
}

// Next returns the next chunk, or io.EOF after the last one if UntilLatest is set. The caller must release each chunk
// without an Err.
func (f *Fetcher) Next(ctx context.Context) (*Chunk, error) {
	for {
		f.mu.Lock()
		if len(f.queue) > 0 {
			c := f.queue[0]
			f.queue[0] = nil
			f.queue = f.queue[1:]
			if c.gap && !c.Stale() {
				c.partition.position.Store(int64(c.From))
			}
			f.mu.Unlock()
			return c, nil
		}
		final := f.final
		if final == nil && f.opt.UntilLatest && f.hasEndedLocked() {
			final = io.EOF
		}
		f.mu.Unlock()
		if final != nil {
			return nil, final
		}
		select {
		case <-f.ready:
		case <-f.stop:
			return nil, fault.ErrClosed
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}

// hasEndedLocked reports whether all records before the ends of the partitions were handed over.
func (f *Fetcher) hasEndedLocked() bool {
	for _, p := range f.partitions {
		if p.damaged { // Next has already reported the reason
			continue
		}
		if p.end < 0 || p.next < p.end || p.position.Load() < int64(p.end) {
			return false
		}
	}
	return true
}
