package service

import (
	"context"
	"errors"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/stream"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
	"github.com/trunkline-mq/trunkline/server/internal/service/handle"
)

// fetchReadTime is the time limit for reading, in addition to the wait for new records.
const fetchReadTime = 10 * time.Second

// Fetch is a long poll for record batches. The fetches of a client run one at a time, and share a session.
type Fetch struct {
	request.Fetch
	LedFetch
	// Parts are the result of Run, and are valid until the client's next fetch runs. An incremental fetch has only those
	// with news.
	Parts []*Part

	client    *Client
	session   *fetchSession
	nowMS     int64
	led       bool   // see FetchLed
	copiedMax int64  // see FetchLed
	access    uint64 // the changes of the rules that Parts reflect
	turns     tier.Turns
}

// LedFetch has the options of a FetchLed. Set them before Run.
type LedFetch struct {
	Uncommitted bool   // it reads undecided transactions
	MayFollow   bool   // the client can read from a follower
	Rack        string // of such a client; may be empty
	Port        int    // the client's index in Options.Kafka
}

// Part is one partition of a fetch. Its result has batches, or a fault, a redirect or both, or none of these.
type Part struct {
	request.FetchItem
	result
	reading
	membership
}

// Bounds are the offsets of a log.
type Bounds struct{ LogStart, ReadBound, HighWatermark record.Offset }

var unknownBounds = Bounds{-1, -1, -1}

type result struct {
	Batches    commitlog.Extent // nil: there are no new ones, or they did not fit; the caller releases them
	InMemory   bool             // Batches were copied from the log
	Fault      errcode.Code
	Err        *errcode.Error    // the reason for Fault
	Bounds                       // with Batches or Fault, and always in a FetchLed; -1: unknown
	Aborted    []handle.Aborted  // the transactions that the client of a FetchLed must leave out
	Truncation answer.Truncation // with the Fault TruncationEpoch: the new epoch, and the offset to continue at

	IsRedirected bool // the client of a FetchLed is to continue at Follower, which after a Fault is the leader
	Follower     int32
}

// reading is where a Part reads.
type reading struct {
	topic       *broker.Topic
	log         *commitlog.Partition // nil unless locate has found it
	off         record.Offset
	truncations uint64        // of the partition when off was resolved
	knownEpoch  *record.Epoch // see request.FetchItem.TruncationEpoch
	isFollower  bool          // this broker serves a FetchLed although it does not lead
	isCut       bool          // the last read has left records out
	isDeferred  bool          // its records are not downloaded yet
	isPending   bool          // the same at another broker, as of the last read
}

// copiedBytesMax limits the batches of a Fetch that cannot be sent from a file, such as those of another broker.
const copiedBytesMax = 8 << 20

// Fetch returns a fetch that has not run. Relative positions refer to nowMS. The client then needs EndFetches.
func (c *Client) Fetch(r request.Fetch, nowMS int64) *Fetch {
	return &Fetch{Fetch: r, nowMS: nowMS, client: c, copiedMax: copiedBytesMax}
}

// FetchLed is Fetch for a client that reads offsets at their leaders, as Lead describes, or at the followers that
// these name. Each partition gets one part with its bounds, and no batch without a record for the client. copiedMax limits
// the bytes that are read into memory.
func (c *Client) FetchLed(r request.Fetch, copiedMax int64) *Fetch {
	f := c.Fetch(r, 0)
	f.led = true
	f.copiedMax = copiedMax
	return f
}

// Run sets Parts when enough batches exist, or a partition has a fault. When the wait is over or one of the channels is
// closed, it takes the batches that exist. It may run beside other requests of the client.
func (f *Fetch) Run(stop, end <-chan struct{}) {
	ctx, cancel := context.WithTimeout(context.Background(), f.Wait+fetchReadTime)
	defer cancel()
	f.access = f.client.svc.changes.count.Load()
	f.session = f.client.fetchSession()
	f.Parts = f.session.begin(f)
	f.locateAll(ctx)
	if len(f.session.parts) > 0 {
		f.poll(ctx, stop, end)
	}
	f.Parts = f.session.end(f.IsIncremental)
	f.returnToLeaders()
}

func (f *Fetch) poll(ctx context.Context, stop, end <-chan struct{}) {
	wake := f.session.changes.Wake()
	timer := time.NewTimer(f.Wait)
	defer timer.Stop()
	for over := f.Wait == 0; ; {
		f.Parts = f.session.withChanged()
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
	for _, p := range f.Parts {
		p.Release()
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

// TakeBatches passes the batches on to the caller.
func (p *Part) TakeBatches() commitlog.Extent {
	batches := p.Batches
	p.Batches = nil
	return batches
}

func (p *Part) fail(err *errcode.Error) {
	if p.isFollower && err.Code == errcode.OffsetOutOfRange { // only the leader may make a client jump
		err = errNotLeader(p.at())
	}
	p.isQuiet = false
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
	for _, p := range f.Parts {
		if p.isQuiet {
			continue
		}
		if p.Fault == "" && isClosed(p.topic.Gone()) {
			p.fail(errcode.New(errcode.TopicDeleted, "", ""))
		}
		if p.IsRedirected {
			after = gatherAnswer
			continue
		}
		limit := f.Max - size
		if room <= 0 && !f.led {
			limit = 0
			after = gatherAnswer
		}
		if p.Fault == "" && f.led {
			limit = min(limit, p.Max)
			if !p.isServed() {
				p.fail(errNotLeader(p.at()))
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
		p.checkTruncation()
		if p.Fault != "" {
			after = gatherAnswer
		}
	}
	return size + unused, after
}

// isServed reports whether this broker still serves a part of a FetchLed. A follower without its leader would look idle.
func (p *Part) isServed() bool {
	if p.isFollower {
		return p.log.HasLeader() && !p.needsBucket()
	}
	return !p.log.IsRemote()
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
	p.isQuiet = p.off >= end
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
	if err := f.recheckEpoch(p); err != nil {
		e.Release()
		p.Aborted = nil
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
	view := commitlog.Marked
	if p.isFollower && uncommitted {
		view = commitlog.Uncommitted
	} else if p.isFollower {
		view = commitlog.Committed
	}
	purged := p.log.Fetcher().PurgedMarkers()
	e, p.InMemory, err = p.log.Fetcher().DenseExtent(ctx, view, &p.off, end, limit)
	if err != nil || uncommitted || p.isFollower {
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
