package commitlog

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/msgid"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// ids holds the ids of the partition's recent records. They are read from the log when the first publish with an id
// arrives, so that a start does not wait for this. From then on, the writer adds the ids that it commits.
//
// If it is uncertain which records the log contains, the ids are dropped and read again.
type ids struct {
	index atomic.Pointer[loadedIDs] // nil: not loaded; only the writer uses the content
	due   atomic.Int64              // when Index.Expire has something to do, in nanoseconds since the epoch; 0: never

	mu      sync.Mutex
	dropped uint64        // counts the calls of drop
	loading chan struct{} // closed when the running load has ended; nil: none is running
	failed  error         // why the last load has failed, or nil
	cancel  context.CancelFunc
}

type loadedIDs struct {
	msgid.Index
	truncations uint64 // of the partition, when its ids were last cut back
}

// errIDsDropped is the cause for refusing records that were queued before the ids were dropped.
var errIDsDropped = errors.New("they must be read from the log again")

// currentIDs returns the ids, or nil if they are not loaded or the topic does not look for duplicates. Only the writer may
// call it.
func (p *Partition) currentIDs() *loadedIDs {
	x, window := p.ids.index.Load(), p.set.Load().DuplicateWindow
	if x == nil || window == 0 {
		return nil
	}
	x.Window = window
	if n := p.Truncations(); n != x.truncations {
		end, _ := p.TruncatedSince(x.truncations)
		x.CutBack(end)
		x.truncations = n
	}
	return x
}

// drop makes the next publish with an id read the ids again. A running load starts over.
func (s *ids) drop() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.dropped++
	s.index.Store(nil)
	s.due.Store(0)
}

// NeedsTick reports whether Tick has something to do.
func (p *Partition) NeedsTick() bool {
	due := p.ids.due.Load()
	return p.Log().Aged() || due > 0 && time.Now().UnixNano() >= due
}

// expireIDs frees the memory of old ids. Only the writer may call it.
func (p *Partition) expireIDs() {
	if x := p.ids.index.Load(); x != nil {
		x.Window = p.set.Load().DuplicateWindow
		x.Expire(time.Now())
		p.ids.noteDue(x)
	}
}

func (s *ids) noteDue(x *loadedIDs) {
	due := int64(0)
	if at := x.Due(); !at.IsZero() {
		due = at.UnixNano()
	}
	s.due.Store(due)
}

// waitForIDs returns when the ids are loaded. It fails after the publish timeout, or when stop is closed. The load
// continues then.
func (p *Partition) waitForIDs(stop <-chan struct{}) *errcode.Error {
	if p.ids.index.Load() != nil {
		return nil
	}
	timeout := time.NewTimer(p.opt.PublishTimeout)
	defer timeout.Stop()
	done, err := p.loadIDs()
	if err != nil {
		return err
	}
	select {
	case <-done:
		p.ids.mu.Lock()
		defer p.ids.mu.Unlock()
		if p.ids.failed == nil {
			return nil
		}
		return idsUnknown(p, p.ids.failed)
	case <-timeout.C:
	case <-stop:
	}
	return idsUnknown(p, errors.New("the log is still being read"))
}

func idsUnknown(p *Partition, cause error) *errcode.Error {
	return errcode.Wrap(errcode.StorageUnavailable, cause, fmt.Sprintf("the ids of the last records in %s are not known yet: %v", p.Address(), cause),
		"nothing was written; try again")
}

// loadIDs starts to load the ids, unless this is under way. The channel is closed at the end.
func (p *Partition) loadIDs() (<-chan struct{}, *errcode.Error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed != nil {
		return nil, p.closed
	}
	s := &p.ids
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.loading == nil {
		done := make(chan struct{})
		ctx, cancel := context.WithCancel(context.Background())
		s.loading, s.cancel = done, cancel
		p.writer.Go(func() {
			defer cancel()
			p.runLoad(ctx)
			close(done)
		})
	}
	return s.loading, nil
}

// stopLoad ends a running load, which the caller then waits for.
func (s *ids) stopLoad() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.cancel != nil {
		s.cancel()
	}
}

func (p *Partition) runLoad(ctx context.Context) {
	s := &p.ids
	for {
		s.mu.Lock()
		dropped := s.dropped
		s.mu.Unlock()
		x := &loadedIDs{truncations: p.Truncations()}
		x.Window = p.set.Load().DuplicateWindow
		err := p.readIDs(ctx, &x.Index)
		s.mu.Lock()
		if err == nil && dropped != s.dropped {
			s.mu.Unlock()
			continue
		}
		if err == nil {
			s.index.Store(x)
			s.noteDue(x)
		}
		s.loading, s.cancel, s.failed = nil, nil, err
		s.mu.Unlock()
		return
	}
}

// readIDs adds the ids that were stored within the window. It finds them by the records' timestamps. No publish with an
// id is written meanwhile, so the end of the log at the beginning is far enough.
func (p *Partition) readIDs(ctx context.Context, x *msgid.Index) error {
	end, now := p.Log().End(), time.Now()
	from := p.Log().FirstSince(ctx, now.Add(-x.Window).UnixMilli())
	if down := p.Log().Stats().Down; down != nil { // then it seems to be empty
		return down
	}
	for from < end {
		r, err := p.Log().Reader(ctx, from)
		for err == nil {
			var b record.Batch
			if b, err = r.Next(ctx, end); err == nil {
				addIDs(x, b, now)
			}
			from = max(from, r.Offset())
		}
		var damage *logdir.CorruptError
		switch {
		case errors.Is(err, logdir.ErrEnd):
			return nil
		case errors.As(err, &damage) && r != nil:
			from = r.Skip(ctx)
			r.Idle()
		case errors.Is(err, storage.ErrOffsetOutOfRange):
			start := p.Log().Stats().LogStart // retention has deleted these records
			if start <= from {
				return err
			}
			from = start
		case errors.Is(err, logdir.ErrMoved):
		default:
			return err
		}
	}
	return nil
}

var idHeader = []byte(jetstream.IDHeader)

// addIDs adds the ids of a batch. Compressed batches come from PRODUCE, which does not look for duplicates.
func addIDs(x *msgid.Index, b record.Batch, now time.Time) {
	if b.Codec() != record.CodecNone || !bytes.Contains(b, idHeader) {
		return
	}
	var r record.Record
	it := record.NewIterator(b)
	for {
		off, ok := it.Next(&r)
		if !ok {
			return
		}
		if id := idOf(&r); id != (msgid.ID{}) {
			at := time.UnixMilli(r.Timestamp)
			if at.After(now) {
				at = now
			}
			x.Add(id, off, at)
		}
	}
}

func idOf(r *record.Record) msgid.ID {
	for i := range r.Headers {
		if bytes.Equal(r.Headers[i].Key, idHeader) {
			return msgid.Of(r.Headers[i].Value)
		}
	}
	return msgid.ID{}
}

// lastID reads the id of the record before end from the log. It returns the zero ID if there is none.
func (p *Partition) lastID(ctx context.Context, end record.Offset) (msgid.ID, error) {
	if end <= p.Log().Stats().LogStart {
		return msgid.ID{}, nil
	}
	r, err := p.Log().Reader(ctx, end-1)
	if err != nil {
		return msgid.ID{}, err
	}
	defer r.Idle()
	b, err := r.Next(ctx, end)
	if err != nil {
		return msgid.ID{}, err
	}
	var rec record.Record
	var id msgid.ID
	for it := record.NewIterator(b); ; id = idOf(&rec) {
		if _, ok := it.Next(&rec); !ok {
			return id, nil // also for a compressed batch, see addIDs
		}
	}
}
