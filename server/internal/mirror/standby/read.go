package standby

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/admin/restorelog"
	"github.com/trunkline-mq/trunkline/internal/rules/offsetrange"
	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/record/codec"
	"github.com/trunkline-mq/trunkline/server/internal/mirror"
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

// Copy copies the logs up to the ends of the last check, because later records may need later settings.
func (s *standby) Copy(ctx context.Context, logs []*mirror.CopiedLog, until time.Time) {
	logs = slices.DeleteFunc(logs, func(l *mirror.CopiedLog) bool {
		return l.Position() >= l.Source().End || l.Topic.Source.HoldsStart && l.Topic.Local.Exact != setting.Exact
	})
	s.isBusy = s.isBusy || len(logs) > 0
	rand.Shuffle(len(logs), func(i, j int) { logs[i], logs[j] = logs[j], logs[i] }) // the first logs can take all the time
	rank := func(l *mirror.CopiedLog) int {
		if s.progress.of(l).read != nil { // first, which limits the memory of the reads
			return 0
		}
		return 1
	}
	slices.SortStableFunc(logs, func(a, b *mirror.CopiedLog) int { return cmp.Compare(rank(a), rank(b)) })
	var tasks errgroup.Group
	tasks.SetLimit(logsAtOnce)
	for _, l := range logs {
		tasks.Go(func() error {
			l.Fail(s.copyLog(ctx, l, max(mirror.ReadBytes(s.config, min(len(logs), logsAtOnce)), readBytesMin), until))
			return nil
		})
	}
	_ = tasks.Wait() // no task fails
}

// copyLog reads the next batches while it writes the last ones.
func (s *standby) copyLog(ctx context.Context, l *mirror.CopiedLog, bytes int, until time.Time) error {
	p := s.progress.of(l)
	for l.Position() < l.Source().End && time.Now().Before(until) {
		if p.read == nil || p.read.from > l.Position() {
			p.read = s.startRead(ctx, l, l.Position(), bytes)
		}
		read := p.read
		if !read.await(until) {
			return nil
		}
		p.read = nil
		p.isSlow = read.err != nil
		if errors.Is(read.err, trunkline.ErrOffsetOutOfRange) { // this request makes the broker notice the new start
			_, err := s.conns.command(ctx, s.logRequest(l))
			return err
		}
		batches, err := splitBatches(read.data, l.Source().End)
		if err := cmp.Or(read.err, err); err != nil {
			return err
		}
		next := l.Source().End // a log can end with a gap
		if len(batches) > 0 {
			next = batches[len(batches)-1].NextOffset()
		} else if read.from < l.Position() || read.begin.Before(l.Topic.Checked) { // the end was another one
			continue
		}
		if next < l.Source().End {
			p.read = s.startRead(ctx, l, max(next, l.Position()), bytes)
		}
		if err := l.Topic.Target.Write(ctx, l, func(w *restorelog.Writer) error { return s.addBatches(ctx, l, w, batches, next) }); err != nil {
			return err
		}
	}
	return nil
}

func (s *standby) startRead(ctx context.Context, l *mirror.CopiedLog, from record.Offset, bytes int) *pendingRead {
	read := &pendingRead{from: from, begin: time.Now(), done: make(chan struct{})}
	if l.Err != nil { // without a size, the source checks each batch, and so notices a damaged replica
		bytes = 0
	}
	text := readRequest(s.sourceState(l.Topic).ID, l.ID, from, bytes)
	conns, isSlow := s.conns, s.progress.of(l).isSlow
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
	b, rest, err := mirror.CutBatch(data)
	for ; b != nil && b.BaseOffset() < end; b, rest, err = mirror.CutBatch(rest) {
		all = append(all, b)
	}
	return all, err
}

// addBatches passes the batches for the offsets up to end to a writer. Aborted and removed records become gaps.
func (s *standby) addBatches(ctx context.Context, l *mirror.CopiedLog, w *restorelog.Writer, batches []record.Batch, end record.Offset) error {
	removed := offsetrange.List(s.sourceState(l.Topic).log(l.ID).Removed)
	var thinner codec.Thinner
	defer thinner.Close()
	hasRecords := l.End > l.Source().Start
	next := l.Position()
	for _, b := range batches {
		if b.NextOffset() <= next {
			continue
		}
		if b.BaseOffset() > next || b.Count() <= b.LastDelta() {
			if err := l.CheckGap(next, hasRecords); err != nil {
				return err
			}
		}
		next = b.NextOffset()
		if err := addBatch(ctx, w, b, removed, &thinner); err != nil {
			return err
		}
	}
	if next < end {
		if err := l.CheckGap(next, hasRecords); err != nil {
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
