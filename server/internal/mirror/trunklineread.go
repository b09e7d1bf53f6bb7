package mirror

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/offsetrange"
	"github.com/trunkline-mq/trunkline/internal/restorelog"
	"github.com/trunkline-mq/trunkline/internal/sequence"
	"github.com/trunkline-mq/trunkline/internal/setting"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/record/codec"
)

const (
	// logsAtOnce limits the logs that are read at once. They share the round trips to a distant source.
	logsAtOnce = 128
	// readPatience is how long a read may delay the next check. It continues in the background afterwards.
	readPatience = 500 * time.Millisecond
	readBytesMin = 16 << 10
)

// pendingRead is a request for the next batches of a log.
type pendingRead struct {
	from  record.Offset
	begin time.Time
	done  chan struct{} // closed when the following fields are set
	data  []byte
	err   error
}

// copy copies the logs up to the ends of the last check, because later records may need later settings.
func (s *trunklineSource) copy(ctx context.Context, logs []*copiedLog, until time.Time) {
	logs = slices.DeleteFunc(logs, func(l *copiedLog) bool {
		return l.position() >= l.source().end || l.topic.source.holdsStart && l.topic.local.Exact != setting.Exact
	})
	s.isBusy = s.isBusy || len(logs) > 0
	rand.Shuffle(len(logs), func(i, j int) { logs[i], logs[j] = logs[j], logs[i] }) // the first logs can take all the time
	rank := func(l *copiedLog) int {
		if l.progress.read != nil { // first, which limits the memory of the reads
			return 0
		}
		return 1
	}
	slices.SortStableFunc(logs, func(a, b *copiedLog) int { return cmp.Compare(rank(a), rank(b)) })
	var tasks errgroup.Group
	tasks.SetLimit(logsAtOnce)
	for _, l := range logs {
		tasks.Go(func() error {
			l.fail(s.copyLog(ctx, l, max(readBytes(s.config, min(len(logs), logsAtOnce)), readBytesMin), until))
			return nil
		})
	}
	_ = tasks.Wait() // no task fails
}

// copyLog reads the next batches while it writes the last ones.
func (s *trunklineSource) copyLog(ctx context.Context, l *copiedLog, bytes int, until time.Time) error {
	p := &l.progress
	for l.position() < l.source().end && time.Now().Before(until) {
		if p.read == nil || p.read.from > l.position() {
			p.read = s.startRead(ctx, l, l.position(), bytes)
		}
		read := p.read
		if !read.await(until) {
			return nil
		}
		p.read = nil
		p.isSlow = read.err != nil
		if errors.Is(read.err, trunkline.ErrOffsetOutOfRange) { // this request makes the broker notice the new start
			_, err := s.conns.command(ctx, logRequest(l))
			return err
		}
		batches, err := splitBatches(read.data, l.source().end)
		if err := cmp.Or(read.err, err); err != nil {
			return err
		}
		next := l.source().end // a log can end with a gap
		if len(batches) > 0 {
			next = batches[len(batches)-1].NextOffset()
		} else if read.from < l.position() || read.begin.Before(l.topic.checked) { // the end was another one
			continue
		}
		if next < l.source().end {
			p.read = s.startRead(ctx, l, max(next, l.position()), bytes)
		}
		if err := l.topic.target.write(ctx, l, func(w *restorelog.Writer) error { return l.addBatches(ctx, w, batches, next) }); err != nil {
			return err
		}
	}
	return nil
}

func (s *trunklineSource) startRead(ctx context.Context, l *copiedLog, from record.Offset, bytes int) *pendingRead {
	read := &pendingRead{from: from, begin: time.Now(), done: make(chan struct{})}
	if l.err != nil { // without a size, the source checks each batch, and so notices a damaged replica
		bytes = 0
	}
	text := readRequest(rulesOf(l.topic).ID, l.id, from, bytes)
	conns, isSlow := s.conns, l.progress.isSlow
	s.reads.Go(func() {
		defer close(read.done)
		if isSlow {
			read.data, read.err = conns.commandOn(ctx, conns.slow, text)
		} else {
			read.data, read.err = conns.command(ctx, text)
		}
	})
	return read
}

// await reports whether the read has ended in time.
func (r *pendingRead) await(until time.Time) bool {
	select {
	case <-r.done:
		return true
	default:
	}
	select {
	case <-r.done:
		return true
	case <-time.After(min(time.Until(until), readPatience-time.Since(r.begin))):
		return false
	}
}

// splitBatches returns the batches of a response that begin below an offset.
func splitBatches(data []byte, end record.Offset) (all []record.Batch, _ error) {
	b, rest, err := cutBatch(data)
	for ; b != nil && b.BaseOffset() < end; b, rest, err = cutBatch(rest) {
		all = append(all, b)
	}
	return all, err
}

// addBatches passes the batches for the offsets up to end to a writer. Aborted and removed records become gaps.
func (l *copiedLog) addBatches(ctx context.Context, w *restorelog.Writer, batches []record.Batch, end record.Offset) error {
	removed := offsetrange.List(rulesOf(l.topic).log(l.id).Removed)
	var thinner codec.Thinner
	defer thinner.Close()
	hasRecords := l.end > l.source().start
	next := l.position()
	for _, b := range batches {
		if b.NextOffset() <= next {
			continue
		}
		if b.BaseOffset() > next || b.Count() <= b.LastDelta() {
			if err := l.checkGap(next, hasRecords); err != nil {
				return err
			}
		}
		next = b.NextOffset()
		if err := addBatch(ctx, w, b, removed, &thinner); err != nil {
			return err
		}
	}
	if next < end {
		if err := l.checkGap(next, hasRecords); err != nil {
			return err
		}
	}
	return w.Fill(ctx, max(next, end))
}

func addBatch(ctx context.Context, w *restorelog.Writer, b record.Batch, removed offsetrange.List, thinner *codec.Thinner) (err error) {
	isThinned := !b.Control() && b.Count() > 0 && removed.CountIn(b.BaseOffset(), b.NextOffset()) > 0
	if isThinned || b.Count() == 0 || b.BaseOffset() < w.Next { // the server checks only the batches that it receives
		err = b.Check()
	}
	if isThinned && err == nil {
		b, err = thinner.Thin(b, func(off record.Offset, _ *record.Record) bool { return !removed.Contains(off) })
	}
	switch {
	case err != nil:
		return err
	case b.BaseOffset() < w.Next:
		return w.AddRest(ctx, b)
	case b.Count() == 0 && !sequence.IsImport(b.ProducerID()): // the header of an import has its position
		return nil
	}
	return w.Add(ctx, b)
}
