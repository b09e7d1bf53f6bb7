package archive

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/internal/retention"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/storeframe"
)

// Expire implements storage.Keeper. It deletes whole objects, the last one too.
func (s *Store) Expire(_ context.Context, r storage.ExpireRequest) (record.Offset, error) {
	if r.RetentionTime < 0 {
		return 0, fmt.Errorf("%w: retention of %s", storage.ErrInvalid, r.RetentionTime)
	}
	p, err := s.lockOpen(r.Partition, r.Instance)
	if err != nil {
		return 0, err
	}
	defer p.calls.Unlock()
	p.mu.Lock()
	defer p.mu.Unlock()
	total, start, now := bytesOf(p.objects), p.start, s.clock.Now()
	rule := retention.Rule{Time: r.RetentionTime, Bytes: r.RetentionBytes}
	for i := range p.objects {
		o := &p.objects[i]
		if rule.Keeps(total - o.size) {
			rule.Bytes = -1
		}
		if o.next > r.Limit || !rule.Expired(total, o.size, time.Duration(now-o.put)*time.Millisecond) {
			break
		}
		total -= o.size
		start = max(start, o.next)
	}
	return start, nil
}

// Trim implements storage.Keeper: the new start is put, then the old one and the objects below go.
func (s *Store) Trim(ctx context.Context, r storage.TrimRequest) (storage.Trimmed, error) {
	p, err := s.lockOpen(r.Partition, r.Instance)
	if err != nil {
		return storage.Trimmed{}, err
	}
	defer p.calls.Unlock()
	p.mu.Lock()
	before, end, objects := p.start, p.end, p.objects
	p.mu.Unlock()
	start := max(before, min(r.LogStart, end))
	if start > before {
		if err := s.putSmall(p.key(startName(start)), nil); err != nil {
			return storage.Trimmed{}, fmt.Errorf("trim %s to %d: %w", p.name, start, withFull(err))
		}
		if err := s.bucket.Delete(p.key(startName(before))); err != nil { // does not exist if the log was never trimmed
			return storage.Trimmed{}, err
		}
	}
	gone := 0
	for gone < len(objects) && objects[gone].next <= start {
		gone++
	}
	p.mu.Lock()
	p.start, p.objects = start, append([]object(nil), objects[gone:]...)
	t := storage.Trimmed{LogStart: start, First: start}
	if len(p.objects) > 0 {
		t.First = p.objects[0].base
	}
	p.mu.Unlock()
	for i := range objects[:gone] {
		if err := s.bucket.Delete(p.key(objects[i].name())); err != nil {
			s.log.Warn("object below the log start is not deleted before the next start", "partition", p.name.Address(), "err", err)
			break
		}
	}
	if r.LogStart > 0 {
		s.restoreReserve()
	} else if err := s.Room(ctx); errors.Is(err, storage.ErrFull) {
		_ = s.releaseReserve(err) // the core's next write reports the full disk
	}
	return t, nil
}

// Truncate implements storage.Keeper.
func (s *Store) Truncate(_ context.Context, r storage.TruncateRequest) (storage.Opened, error) {
	p, err := s.lockOpen(r.Partition, r.Instance)
	if err != nil {
		return storage.Opened{}, err
	}
	defer p.calls.Unlock()
	p.mu.Lock()
	held, lease, start, end, objects := p.held, p.lease, p.start, p.end, p.objects
	p.mu.Unlock()
	switch {
	case lease != r.Lease:
		return storage.Opened{}, storage.ErrLeaseStale
	case held:
		return storage.Opened{}, storage.ErrLeaseHeld
	case r.Next < start || r.Next > end:
		return storage.Opened{}, fmt.Errorf("%w: truncate [%d, %d) to %d", storage.ErrOffsetOutOfRange, start, end, r.Next)
	}
	to, err := s.boundary(p.name.String(), objects, r.Next)
	if err != nil {
		return storage.Opened{}, err
	}
	if to != r.Next {
		return storage.Opened{}, fmt.Errorf("%w: offset %d lies inside the batch of %d", storage.ErrInvalid, r.Next, to)
	}
	left, err := s.truncate(p.name.String(), objects, r.Next)
	if err != nil {
		return storage.Opened{}, err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.objects, p.end, p.held, p.epoch, p.lease = left, r.Next, true, r.Epoch, s.nextLease()
	return p.openedLocked(), nil
}

// truncate cuts a log at a batch boundary. It first writes the new state, so that a start after a crash can finish.
func (s *Store) truncate(dir string, objects []object, end record.Offset) ([]object, error) {
	if err := s.bucket.Put(dir+"/"+endName(end), nil); err != nil {
		return nil, fmt.Errorf("truncate %s to %d: %w", dir, end, withFull(err))
	}
	left, err := s.cutObjects(dir, objects, end)
	if err == nil {
		err = s.bucket.Delete(dir + "/" + endName(end))
	}
	if err != nil {
		return nil, fmt.Errorf("truncate %s to %d: %w", dir, end, err)
	}
	return left, nil
}

// cutObjects writes the first part of the object that contains the new end, unless it exists, and deletes all objects
// above, highest first. Until then both forms of the object may exist.
func (s *Store) cutObjects(dir string, objects []object, end record.Offset) ([]object, error) {
	var left []object
	var across *object
	for i := range objects {
		switch o := &objects[i]; {
		case o.next <= end:
			left = append(left, *o)
		case o.base < end && across == nil:
			across = o
		}
	}
	if across != nil && (len(left) == 0 || left[len(left)-1].next < end) {
		short, err := s.shorten(dir, *across, end)
		if err != nil {
			return nil, err
		}
		left = append(left, short)
	}
	for i := len(objects) - 1; i >= 0; i-- {
		if objects[i].next > end {
			if err := s.bucket.Delete(dir + "/" + objects[i].name()); err != nil {
				return nil, err
			}
		}
	}
	return left, nil
}

// shorten puts the beginning of an object as one of its own.
func (s *Store) shorten(dir string, o object, end record.Offset) (object, error) {
	data, err := s.bucket.Get(dir+"/"+o.name(), 0, o.size)
	if err != nil {
		return o, err
	}
	keep := 0
	o.maxTimestamp = -1
	_, err = eachBatch(data, func(b record.Batch, at int) bool {
		if b.NextOffset() > end {
			return false
		}
		keep, o.next, o.maxTimestamp = at+len(b), b.NextOffset(), max(o.maxTimestamp, b.MaxTimestamp())
		return true
	})
	if err == nil && (keep == 0 || o.next != end) {
		err = fmt.Errorf("%w: offset %d lies inside a batch", storage.ErrInvalid, end)
	}
	if err != nil {
		return o, err
	}
	if o.sum, err = storeframe.Sum(data[:keep]); err != nil {
		return o, err
	}
	o.size = int64(keep)
	return o, s.bucket.Put(dir+"/"+o.name(), data[:keep])
}

// Adoptable implements storage.Keeper. No existing data can be moved into an archive.
func (s *Store) Adoptable(_ context.Context, topic string) (storage.Adoption, error) {
	return storage.Adoption{}, errors.Join(storage.ValidTopic(topic), storage.ErrDataMissing)
}

// probeBytes is the free space that a write must find.
const probeBytes = 1 << 20

// reserveBytes is reserved for operations that free space: a log start must be written before the objects below it are
// deleted.
const reserveBytes = 256 << 10

const reserveKey = ownDir + "/" + reserveName

// putSmall puts a small object. Where there is no space, the reserve is given up for it.
func (s *Store) putSmall(key string, data []byte) error {
	err := s.bucket.Put(key, data)
	if !errors.Is(withFull(err), storage.ErrFull) {
		return err
	}
	if err := s.releaseReserve(err); err != nil {
		return err
	}
	return s.bucket.Put(key, data)
}

// releaseReserve returns the cause if the reserve is released already.
func (s *Store) releaseReserve(cause error) error {
	if !s.reserved.Swap(false) {
		return cause
	}
	s.log.Error("disk is full; the reserved space is released", "cause", cause)
	return s.bucket.Delete(reserveKey)
}

// restoreReserve makes the reserve whole again, if there is space for it.
func (s *Store) restoreReserve() {
	if !s.reserved.Load() {
		s.reserved.Store(s.bucket.Put(reserveKey, make([]byte, reserveBytes)) == nil)
	}
}

// Room implements storage.Keeper: whether an object can be put.
func (s *Store) Room(context.Context) error {
	const key = ownDir + "/probe"
	if err := s.bucket.Put(key, make([]byte, probeBytes)); err != nil {
		return withFull(err)
	}
	return s.bucket.Delete(key)
}
