package tier

import (
	"bytes"
	"cmp"
	"context"
	"crypto/md5"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/objects"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
	"github.com/trunkline-mq/trunkline/server/internal/log/txnstate"
)

// One commit lists up to roundSegments small segments, until they have roundBytes.
const roundSegments, roundBytes = 32, 64 << 20

// uploadBacklog uploads and commits the oldest segments of the backlog. It reports whether there were any.
func (l *Log) uploadBacklog(ctx context.Context) (bool, error) {
	from := l.Manifest().End
	var round []manifest.Segment
	var size int64
	for _, s := range l.local().Backlog(from) {
		if len(round) == roundSegments || size >= roundBytes {
			break
		}
		s.Base = from
		round = append(round, s)
		from = s.Next
		size += s.Bytes
	}
	if len(round) == 0 {
		l.drained.Store(int64(time.Since(l.opened)))
		return false, nil
	}
	err := l.upload(ctx, round)
	if l.Manifest().Start > round[0].Base { // a trim has deleted the records meanwhile
		l.sweepSoon()
		return true, nil
	}
	return true, err
}

// upload uploads adjacent segments concurrently, and commits the objects before the first failure.
func (l *Log) upload(ctx context.Context, segments []manifest.Segment) error {
	if err := l.bucket.opt.Owns(ctx, l.identity.Owner, false); err != nil {
		return err
	}
	if l.listingFailed { // while the manifest cannot be written, each attempt would leave an object behind
		if err := l.list(ctx, nil); err != nil {
			return err
		}
	}
	uploads, failure := l.putAll(ctx, segments)
	if len(uploads) > 0 {
		failure = cmp.Or(failure, l.list(ctx, uploads))
	}
	if failure != nil {
		l.sweepSoon()
	}
	return failure
}

// list commits uploads.
func (l *Log) list(ctx context.Context, uploads []manifest.Upload) error {
	_, err := l.commit(ctx, func(m manifest.Manifest) (_ manifest.Manifest, err error) {
		for i := 0; i < len(uploads) && err == nil; i++ {
			m, err = m.Add(&uploads[i])
		}
		return m, err
	})
	l.listingFailed = err != nil
	return err
}

// putAll returns the objects before the first failure.
func (l *Log) putAll(ctx context.Context, segments []manifest.Segment) (all []manifest.Upload, _ error) {
	if l.IsStuck() { // a lasting failure would leave objects behind at each attempt
		segments = segments[:1]
	}
	uploads := make([][]manifest.Upload, len(segments))
	errs := make([]error, len(segments))
	starting, stopStarting := context.WithCancelCause(ctx)
	defer stopStarting(nil)
	var puts sync.WaitGroup
	for i, s := range segments {
		if l.bucket.uploads.Acquire(starting, 1) != nil {
			errs[i] = context.Cause(starting)
			break
		}
		puts.Go(func() {
			defer l.bucket.uploads.Release(1)
			uploads[i], errs[i] = l.putSegment(ctx, s)
			if errs[i] != nil {
				stopStarting(errs[i])
			}
		})
	}
	puts.Wait()
	for i := range segments {
		all = append(all, uploads[i]...)
		if errs[i] != nil {
			return all, errs[i]
		}
	}
	return all, nil
}

// putSegment uploads a segment, as several objects if it is large.
func (l *Log) putSegment(ctx context.Context, s manifest.Segment) (uploads []manifest.Upload, _ error) {
	for s.Base < s.Next {
		u, err := l.put(ctx, s)
		if err != nil {
			l.leader.ReadFailed(err)
			return uploads, fmt.Errorf("upload the records from offset %d: %w", s.Base, err)
		}
		uploads = append(uploads, u)
		s.Base = u.Next
	}
	return uploads, nil
}

// slowestDiskRate gives the first pass over a segment its deadline. It is in bytes per second.
const slowestDiskRate = 128 << 10

// put uploads one object from the start of s. A first pass checks the batches, and computes the trailer and the sum by which
// the store verifies the second pass.
func (l *Log) put(ctx context.Context, s manifest.Segment) (u manifest.Upload, _ error) {
	footer, err := l.beginFooter(ctx, s.Base)
	if err != nil {
		return u, err
	}
	aborts, err := l.leader.Aborts(s.Base, s.Next)
	if err != nil {
		return u, err
	}
	limit := localTime + time.Duration(s.Bytes/slowestDiskRate)*time.Second
	reading, cancel := context.WithTimeout(context.WithoutCancel(ctx), limit) // see localContext
	defer cancel()
	first := localBatches{files: l.files, next: s.Base, end: s.Next, unmarked: aborts.Unmarked}
	second := first
	defer first.close()

	builder := manifest.NewBuilder(s.Base)
	index := l.indexForUpload(s.Base)
	sum := md5.New()
	for builder.Next() < s.Next && !builder.IsFull() && !index.isFull(builder.Next()) {
		b, err := first.read(reading)
		if err != nil || ctx.Err() != nil {
			return u, cmp.Or(err, ctx.Err())
		}
		isAborted := aborts.Records.Contains(b.LastOffset())
		builder.Add(b, isAborted)
		index.add(b, isAborted)
		sum.Write(b)
	}
	u, trailer := builder.Finish(aborts.Transactions)
	trailer = append(trailer, index.finish(&u.Object)...)
	u.Name = manifest.ObjectName(s.Base, rand.Uint64())
	u.Written = s.Written
	u.Sweeps = footer.Sweeps
	footer.Upload = u
	trailer = footer.Append(trailer)
	sum.Write(trailer)

	upload := objects.Upload{Key: l.folder.Key(u.Name), Size: u.Bytes + int64(len(trailer)), MD5: [md5.Size]byte(sum.Sum(nil))}
	return u, l.bucket.retries.run(ctx, func(ctx context.Context, watch progressWatch) error {
		batches := &batchStream{source: second}
		defer batches.source.close()
		upload.Body = watch.sending(io.MultiReader(io.LimitReader(batches, u.Bytes), bytes.NewReader(trailer)))
		_, err := l.bucket.opt.Store.Put(ctx, upload)
		if err != nil && batches.err != nil {
			return fmt.Errorf("%w: %w", errLocalRead, batches.err)
		}
		return err
	})
}

// beginFooter returns what a footer says about the time before its upload.
func (l *Log) beginFooter(ctx context.Context, base record.Offset) (f manifest.Footer, err error) {
	m := l.Manifest()
	f.Sweeps = m.Sweeps
	f.Listed = m.End
	f.Start = m.Start
	f.Leader.Owner = l.identity.Owner
	f.Leader.Epoch, err = l.leader.Confirm(ctx)
	if err == nil {
		f.Previous, err = batchIDBefore(ctx, l.files, base)
	}
	return f, err
}

// localBatches reads the local records [next, end) as an object has them.
type localBatches struct {
	files     *logdir.Log
	next, end record.Offset
	unmarked  txnstate.Ranges // these become empty batches, because Kafka's clients could not filter them
	reader    *logdir.Reader
	pending   record.Batch // it follows a gap
	epoch     record.Epoch // of the last batch
}

// read returns the next batch, which is valid until the next call.
func (lb *localBatches) read(ctx context.Context) (_ record.Batch, err error) {
	if lb.reader == nil {
		lb.reader, err = lb.files.NewReader(ctx, lb.next)
		if err != nil {
			return nil, err
		}
	}
	if lb.pending == nil {
		lb.pending, err = lb.reader.Next(ctx, lb.end)
		if err != nil && !errors.Is(err, logio.ErrEnd) {
			return nil, err
		}
	}
	b := lb.pending
	gapEnd := lb.end
	if b != nil {
		gapEnd = min(gapEnd, b.BaseOffset())
	}
	if lb.next < gapEnd {
		return lb.fill(gapEnd)
	}
	if b == nil {
		return nil, io.ErrUnexpectedEOF
	}
	lb.pending = nil
	lb.next = b.NextOffset()
	lb.epoch = b.Epoch()
	if lb.unmarked.Contains(b.LastOffset()) {
		return record.Gap(b.BaseOffset(), b.NextOffset(), b.Epoch()), nil
	}
	return b, nil
}

// fill returns an empty batch for a gap of an adopted or repaired log.
func (lb *localBatches) fill(end record.Offset) (record.Batch, error) {
	if end > lb.files.GapsBelow() {
		return nil, fmt.Errorf("the local log lacks the offsets %d to %d", lb.next, end-1)
	}
	gap := record.Gap(lb.next, min(end, lb.next+math.MaxInt32), lb.epoch)
	lb.next = gap.NextOffset()
	return gap, nil
}

func (lb *localBatches) close() {
	if lb.reader != nil {
		lb.reader.Idle()
	}
}

// batchStream is an io.Reader for a sequence of batches.
type batchStream struct {
	source localBatches
	rest   []byte
	err    error
}

func (s *batchStream) Read(p []byte) (n int, _ error) {
	ctx, cancel := localContext(context.Background())
	defer cancel()
	for n < len(p) && s.err == nil {
		if len(s.rest) == 0 {
			s.rest, s.err = s.source.read(ctx)
		}
		copied := copy(p[n:], s.rest)
		s.rest = s.rest[copied:]
		n += copied
	}
	return n, s.err
}
