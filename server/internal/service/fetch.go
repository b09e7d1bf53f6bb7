package service

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/logio"
	"github.com/trunkline-mq/trunkline/internal/request"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/stream"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
	"github.com/trunkline-mq/trunkline/server/internal/service/handle"
)

// fetchReadTime is the time limit for reading, in addition to the wait for new records.
const fetchReadTime = 10 * time.Second

// Fetch is a long poll for record batches.
type Fetch struct {
	request.Fetch
	Parts []Part // the results of Run, one for each item
	// Uncommitted lets a FetchLed read undecided transactions. Set it before Run.
	Uncommitted bool
	nowMS       int64

	client    *Client
	led       bool   // see FetchLed
	copiedMax int64  // see FetchLed
	access    uint64 // the changes of the rules that Parts reflect
	turns     tier.Turns
}

// Part is the result for one partition. It has batches, a fault, or neither.
type Part struct {
	Batches                 commitlog.Extent // nil: there are no new ones, or they did not fit; the caller releases them
	Fault                   errcode.Code
	Err                     *errcode.Error    // the reason for Fault
	InMemory                bool              // Batches were copied from the log
	HighWatermark, LogStart record.Offset     // with Batches or Fault; -1: unknown
	ReadBound               record.Offset     // set with HighWatermark
	Aborted                 []handle.Aborted  // the transactions that the client of a FetchLed must leave out
	Truncation              answer.Truncation // with the Fault TruncationEpoch: the new epoch, and the offset to continue at

	topic       *broker.Topic
	log         *commitlog.Partition // nil unless locate has found it
	off         record.Offset
	truncations uint64        // of the partition when off was resolved
	knownEpoch  *record.Epoch // see request.FetchItem.TruncationEpoch
	isCut       bool          // the last read has left records out
	isDeferred  bool          // its records are not downloaded yet
	isPending   bool          // the same at another broker, as of the last read
}

// copiedBytesMax limits the batches of a Fetch that cannot be sent from a file, such as those of another broker.
const copiedBytesMax = 8 << 20

// Fetch resolves the names in a request. Relative positions refer to nowMS.
func (c *Client) Fetch(r request.Fetch, nowMS int64) *Fetch {
	f := &Fetch{Fetch: r, Parts: make([]Part, len(r.Items)), nowMS: nowMS, client: c, access: c.svc.changes.count.Load()}
	f.copiedMax = copiedBytesMax
	for i := range r.Items {
		var code errcode.Code
		f.Parts[i].topic, code = c.fetchFrom(&r.Items[i])
		if code != "" {
			f.Parts[i].fail(errcode.New(code, "", ""))
			continue
		}
		f.Parts[i].knownEpoch = c.truncations.epochOf(f.Parts[i].topic, &r.Items[i])
	}
	return f
}

// FetchLed is Fetch for a client that reads offsets at their leaders, as Lead describes. Each part gets its high
// watermark, and no batch without a record for the client. copiedMax limits the bytes that are read into memory.
func (c *Client) FetchLed(r request.Fetch, copiedMax int64) *Fetch {
	f := c.Fetch(r, 0)
	f.led = true
	f.copiedMax = copiedMax
	return f
}

// fetchFrom returns the topic of an item. It refuses one that was deleted and created again, because the offset belongs
// to the earlier one. An id beside a name also holds for later requests, so that these need not repeat it. An item with
// only an id gets the name.
func (c *Client) fetchFrom(it *request.FetchItem) (*broker.Topic, errcode.Code) {
	isByID := it.Topic == "" && it.TopicID != ""
	if isByID {
		t := c.broker.Topics().LookupID(it.TopicID)
		if t == nil {
			return nil, errcode.UnknownTopic
		}
		it.Topic = t.Meta.Name
	}
	if err := c.authorizeRead(Consume, it.Topic); err != nil {
		return nil, err.Code
	}
	t := c.broker.Topics().Lookup([]byte(it.Topic))
	if t == nil {
		return nil, errcode.UnknownTopic
	}
	if it.TopicID != "" && !isByID {
		if c.topicIDs == nil {
			c.topicIDs = make(map[string]string)
		}
		c.topicIDs[it.Topic] = strings.Clone(request.Clip(it.TopicID))
	}
	if want := cmp.Or(it.TopicID, c.topicIDs[it.Topic]); want != "" && want != t.Meta.ID {
		return nil, errcode.TopicDeleted
	}
	return t, ""
}

// Run sets Parts when enough batches exist, or a partition has a fault. When the wait is over or one of the channels is
// closed, it takes the batches that exist. It may run beside other requests of the client.
func (f *Fetch) Run(stop, end <-chan struct{}) {
	ctx, cancel := context.WithTimeout(context.Background(), f.Wait+fetchReadTime)
	defer cancel()
	wake := make(chan struct{}, 1)
	leaders, endLeaders := context.WithTimeout(ctx, leaderWait)
	defer endLeaders()
	searches := tier.WithSharedWait(ctx)
	for i := range f.Parts {
		if p := &f.Parts[i]; f.led && p.topic != nil {
			p.locateLed(leaders, f.client, &f.Items[i])
		} else {
			p.locate(searches, &f.Items[i], f.nowMS)
		}
		if p := f.Parts[i].log; p != nil {
			p.Watch(wake)
			defer p.Unwatch(wake)
		}
	}
	timer := time.NewTimer(f.Wait)
	defer timer.Stop()
	for over := f.Wait == 0; ; {
		f.awaitDownloads(ctx, wake, stop)
		changed := f.client.svc.accessChangedFor(f.client.User())
		f.review()
		size, after := f.gather(ctx)
		if size == 0 && after == gatherWait && f.awaitLeaders(stop) {
			continue
		}
		if over || after == gatherAnswer || size >= min(f.Min, max(f.Max, 1)) {
			return
		}
		f.Release()
		var again chan struct{} // closed: call gather again at once; nil: wait for an event
		if after == gatherAgain {
			again = make(chan struct{})
			close(again)
		}
		select {
		case <-again:
		case <-changed:
		case <-wake: // new records, or a partition was closed
		case <-timer.C:
			over = true
		case <-end:
			over = true
		case <-stop:
			over = true
		}
	}
}

// Release releases the batches of all parts.
func (f *Fetch) Release() {
	for i := range f.Parts {
		f.Parts[i].Release()
	}
}

// Release releases the batches, if there are any.
func (p *Part) Release() {
	if p.Batches != nil {
		p.Batches.Release()
		p.Batches = nil
		p.Aborted = nil
	}
}

// locateLed is locate for FetchLed. Only a refusal needs the followers' confirmation, because it makes clients jump.
func (p *Part) locateLed(ctx context.Context, c *Client, it *request.FetchItem) {
	at := At{it.Topic, it.Partition, it.Epoch}
	l, err := c.lead(ctx, p.topic, at)
	if err == nil {
		p.log = l.log
		p.truncations = l.log.Truncations()
		p.off = record.Offset(it.Position.N)
		defer p.noteBounds() // gather may end before this part
		if l.log.AwaitReadable(ctx, -1) != nil {
			err = errNotLeader(at)
		} else if p.off > l.log.HighWatermark() || p.off < l.log.Log().LogStart() {
			err = l.Refresh(ctx)
			if err == nil && (p.off > l.log.Log().End() || p.off < l.log.Log().LogStart()) {
				err = errcode.New(errcode.OffsetOutOfRange, "", "")
			}
		}
	}
	if err != nil {
		p.fail(err)
	}
}

// locate finds the partition and resolves the start position.
func (p *Part) locate(ctx context.Context, it *request.FetchItem, nowMS int64) {
	p.ReadBound = -1
	p.HighWatermark = -1
	p.LogStart = -1
	if p.topic == nil {
		return
	}
	log, err := p.topic.Partition(it.Partition)
	if err == nil {
		p.log = log
		p.truncations = log.Truncations()
		p.off, err = cursor.Seek(ctx, log, it.Position, address.Earliest, nowMS)
	}
	if err != nil {
		p.fail(err)
	}
}

func (p *Part) fail(err *errcode.Error) {
	p.Fault = err.Code
	p.Err = err
	if p.log != nil {
		p.noteBounds()
	}
}

func (p *Part) noteBounds() {
	p.ReadBound = p.log.ReadBound()
	p.HighWatermark = p.log.HighWatermark()
	p.LogStart = p.log.Log().LogStart()
}

// gathered is the next step of Run if gather has read less than the requested minimum.
type gathered int

const (
	gatherWait   gathered = iota // wait for more records
	gatherAnswer                 // answer now: there is an error to report, or no more data can be read at once
	gatherAgain                  // try again at once: other readers use all file descriptors, and will release them
)

// gather reads the records that exist now. It reads at least one batch if there is one. Further batches must fit into
// f.Max bytes. As in Kafka, a part that its limit has cut adds that limit to size.
//
// A fetch holds one file descriptor for each partition with batches. If there are not enough descriptors, gather keeps
// the partitions that it has read.
func (f *Fetch) gather(ctx context.Context) (size int64, after gathered) {
	room := f.copiedMax
	unused := int64(0) // of the limits that have cut a part
	for i := range f.Parts {
		p := &f.Parts[i]
		if p.Fault == "" && isClosed(p.topic.Gone()) {
			p.fail(errcode.New(errcode.TopicDeleted, "", ""))
		}
		limit := f.Max - size
		if room <= 0 && !f.led {
			limit = 0
			after = gatherAnswer
		}
		if p.Fault == "" && f.led {
			limit = min(limit, f.Items[i].Max)
			if p.log.IsRemote() {
				p.fail(errNotLeader(At{Topic: f.Items[i].Topic, Partition: f.Items[i].Partition}))
			}
			p.noteBounds()
			if _, hasFiles := p.log.Log().(commitlog.ReplicaLog); !hasFiles || room <= 0 {
				limit = min(limit, room)
			}
		}
		if p.Fault == "" && !p.isDeferred && (size == 0 || limit > 0) {
			n, err := p.read(ctx, f, limit, size == 0)
			switch noDescriptor := errors.Is(err, logio.ErrNoDescriptor); {
			case noDescriptor && size == 0 && after == gatherWait:
				return size, gatherAgain
			case noDescriptor:
				return size, gatherAnswer
			case err != nil:
				p.fail(errcode.From(err, errcode.StorageUnavailable))
			case p.isCut && (!f.led || p.InMemory || !p.log.Fetcher().IsInLastSegment(p.off)): // a wait would add nothing to it
				after = gatherAnswer
			case p.isCut:
				unused += max(limit-n, 0)
			}
			size += n
			if p.InMemory {
				room -= n
			}
		}
		p.checkTruncation(&f.Items[i])
		if p.Fault != "" {
			after = gatherAnswer
		}
	}
	return size + unused, after
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// read sets the new batches of one partition and returns their size. It is 0 if there are no new records or if the first
// batch exceeds limit. If first is true, one batch may exceed limit.
func (p *Part) read(ctx context.Context, f *Fetch, limit int64, first bool) (int64, error) {
	if to, truncated := p.log.TruncatedSince(p.truncations); truncated && p.off > to {
		return 0, errcode.New(errcode.OffsetOutOfRange, "", "")
	}
	p.isCut = false
	end := p.log.ReadBound()
	if f.Uncommitted {
		end = p.log.HighWatermark()
	}
	var e commitlog.Extent
	var err error
	if f.led {
		e, err = p.readLed(ctx, end, limit, f.Uncommitted)
	} else {
		if p.log.IsTiered() && p.log.IsRemote() {
			ctx = f.turns.Context(ctx)
		}
		e, err = p.log.Extent(ctx, p.off, end, limit)
		f.turns.Note(err)
		_, p.InMemory = e.(*stream.Extent)
	}
	var damage *logio.CorruptError
	p.isPending = errors.Is(err, tier.ErrPending)
	switch {
	case errors.Is(err, logio.ErrEnd), p.isPending:
		return 0, nil
	case errors.As(err, &damage):
		return 0, errcode.Wrap(errcode.Corrupt, err, "", "")
	case errors.Is(err, storage.ErrOffsetOutOfRange):
		return 0, errcode.Wrap(errcode.OffsetOutOfRange, err, "", "")
	case err != nil:
		return 0, err
	}
	_, size := e.Place()
	if size > limit && !first {
		e.Release()
		p.Aborted = nil
		p.isCut = true
		return 0, nil
	}
	p.isCut = e.End() < end
	p.Batches = e
	p.noteBounds()
	return size, nil
}

// readLed returns batches without the empty ones, and sets Aborted.
func (p *Part) readLed(ctx context.Context, end record.Offset, limit int64, uncommitted bool) (e commitlog.Extent, err error) {
	purged := p.log.Fetcher().PurgedMarkers()
	e, p.InMemory, err = p.log.Fetcher().DenseExtent(ctx, commitlog.Marked, &p.off, end, limit)
	if err != nil || uncommitted {
		return e, err
	}
	p.Aborted, err = p.log.Fetcher().AbortedIn(ctx, p.off, e.End())
	isMoved := errors.Is(err, logio.ErrMoved)
	if err != nil && !isMoved {
		e.Release()
		return nil, err
	}
	if isMoved || p.log.Fetcher().PurgedMarkers() != purged {
		e.Release()
		p.Aborted = nil
		return p.readLed(ctx, end, limit, uncommitted)
	}
	return e, nil
}
