package sourcing

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request/bridging"
	"github.com/trunkline-mq/trunkline/internal/payload/recordsize"
	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/budget"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
	"github.com/trunkline-mq/trunkline/server/internal/log/limits"
)

const (
	// scanMax limits the records that are read for one batch, so that a source with a rare subject reports its progress.
	scanMax = 1 << 16
	// passedEvery is how often a copier stores that it has passed records without copying one.
	passedEvery = time.Minute
	// lastPassedTime limits how long a copier that ends tries to store this.
	lastPassedTime = time.Second
	// recheckEvery is how often an idle copier checks its rights and its origin.
	recheckEvery = 5 * time.Second
)

// copier copies one partition of an origin. Only its own goroutine uses the fields that name no guard.
type copier struct {
	source *source
	origin *broker.Topic
	id     partition.ID
	name   string        // of its flow
	wake   chan struct{} // one element: the origin has changed

	next    atomic.Int64 // the offsets below it are copied or passed; -1: unknown
	trouble trouble      // guarded by source.mu

	from      *commitlog.Partition // nil until it was online
	flow      bridging.Flow
	written   record.Offset // the position in the stream's log
	converter converter
	failures  int
	// recordsMax limits a batch. It shrinks while the stream is full, because the stream takes a batch only as a whole.
	recordsMax int32
	bytesMax   int
	noted      [2]*broker.Topic // the versions of the origin and the stream at the last noteSubjects
	isResuming bool             // no batch was read since the last failure
}

func newCopier(s *source, origin *broker.Topic, id partition.ID) *copier {
	c := &copier{
		source: s, origin: origin, id: id, name: bridging.SourceName(bridging.SourcePrefix(s.key), id), wake: make(chan struct{}, 1),
		converter: converter{mapping: &s.mapping, topic: []byte(origin.Meta.Name), isRecording: origin.IsRecording()}, recordsMax: scanMax,
	}
	c.next.Store(-1)
	return c
}

func (c *copier) run(ctx context.Context) {
	for {
		err := c.attempt(ctx)
		switch {
		case ctx.Err() != nil:
			return
		case err == nil:
			continue
		}
		fault := errcode.From(err, errcode.StorageUnavailable)
		c.source.report(&c.trouble, fault)
		c.failures++
		_ = retries.Wait(ctx, c.failures) // the next attempt ends with ctx
	}
}

// attempt finds the position, and copies from there. It returns nil if the position must be found again at once.
func (c *copier) attempt(ctx context.Context) error {
	from, offline := c.origin.Current().Partition(c.id)
	if offline == nil {
		c.from = from
	}
	if fault := cmp.Or(c.loadPosition(ctx), c.source.refusal(c.origin.Current()), offline); fault != nil {
		return fault
	}
	bytesMax, recordsMax, err := c.source.stream.runner.broker.WriteLimits(ctx, c.source.stream.topic.Current())
	if err != nil {
		return err
	}
	c.bytesMax = int(bytesMax / 2) // one more record must fit
	c.from.Watch(c.wake)
	defer c.from.Unwatch(c.wake)
	reader := cursor.New(c.from, 0) // first, so that it notices a truncation that resume misses
	if isReady, err := c.resume(ctx); !isReady {
		return err
	}
	reader.Advance(record.Offset(c.next.Load()))
	defer reader.Release()
	limit := record.Offset(c.flow.Import.Floor + sequence.CountMax)
	err = c.copyBelow(ctx, &reader, limit, int32(min(recordsMax, scanMax)))
	if next := record.Offset(c.next.Load()); err == nil && next >= limit {
		return c.replaceFlow(ctx, *c.flow.Source, next)
	}
	c.storeLastPassed(ctx)
	return err
}

// copyBelow copies until it reaches limit, fails or has to find its position again, or until ctx ends.
func (c *copier) copyBelow(ctx context.Context, reader *cursor.Cursor, limit record.Offset, recordsMax int32) error {
	c.isResuming = true
	for passed := time.Now(); ctx.Err() == nil && reader.Offset() < limit; {
		err := c.step(ctx, reader, limit, recordsMax)
		if errors.Is(err, errRestart) {
			return nil
		}
		if err == nil && c.isPassedDue(time.Since(passed)) {
			err = c.storePassed(ctx, reader.Offset())
			passed = time.Now()
		}
		if err == nil && !reader.IsBehind() {
			err = c.await(ctx, reader)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// await waits for a change of the origin. reader may be nil.
func (c *copier) await(ctx context.Context, reader *cursor.Cursor) error {
	select {
	case <-c.wake:
	case <-ctx.Done():
	case <-backoff.NextTick(recheckEvery):
		if reader != nil {
			reader.Release()
		}
	}
	if down := c.from.Down(); down != nil {
		return down
	}
	return nil
}

// batch has the records of one step.
type batch struct {
	record.Builder
	gaps         []bridging.Span
	rollsUpOther bool

	owner     Owner
	writesAll bool   // the owner may write to the stream's name, and so needs no permission for each subject
	permitted string // the last subject that was checked
}

var batches = sync.Pool{New: func() any { return new([]byte) }}

// step copies one batch, if the origin has records to copy.
func (c *copier) step(ctx context.Context, reader *cursor.Cursor, limit record.Offset, recordsMax int32) error {
	owner, fault := c.source.owner()
	if fault != nil {
		return fault
	}
	memory := c.from.Budget().NewReservation(budget.Read)
	buffer := batches.Get().(*[]byte)
	b := batch{owner: owner, writesAll: owner.refusal(access.Produce, written(c.source.stream.topic.Current())...) == nil}
	b.Reset(*buffer)
	c.recordsMax = min(c.recordsMax, recordsMax)
	err := c.read(ctx, reader, memory, &b, min(c.from.ReadBound(), limit))
	if err == nil {
		err = c.check(ctx, &b)
	}
	var done outcome
	count := b.Count()
	if err == nil && count > 0 {
		encoded := b.Finish(0, -1)
		done, err = c.write(ctx, encoded, &b, reader.Offset())
		if cap(encoded) <= 4*c.bytesMax {
			*buffer = encoded[:0]
		}
	}
	batches.Put(buffer)
	memory.Release()
	if err == nil && count > 0 {
		err = c.awaitOutcome(done, count, reader.Offset())
	}
	if err == nil {
		c.next.Store(int64(reader.Offset()))
		c.failures = 0
		c.isResuming = false
		c.source.report(&c.trouble, nil)
	}
	return err
}

// read adds the selected records below end to a batch. Afterwards the reader holds no buffer.
func (c *copier) read(ctx context.Context, reader *cursor.Cursor, memory *budget.Reservation, b *batch, end record.Offset) error {
	nowMS := time.Now().UnixMilli()
	var r record.Record
	for scanned := 0; scanned < scanMax && b.Count() < c.recordsMax && b.Size() < c.bytesMax; scanned++ {
		expected := reader.Offset()
		reader.MeterWith(memory, b.Size())
		off, ok, err := reader.Record(ctx, end, &r)
		if errors.Is(err, storage.ErrOffsetOutOfRange) && c.from.Log().LogStart() > expected {
			reader.Advance(min(c.from.Log().LogStart(), end))
			err = nil
		}
		if _, isTruncated := errors.AsType[*commitlog.TruncatedError](err); isTruncated {
			return errRestart
		}
		if err != nil {
			return endEarly(reader, b, expected, cursor.ReadFailed(c.from, err))
		}
		if !ok {
			off = reader.Offset()
		}
		if gap := c.gapIn(expected, off); gap.From < gap.To {
			if b.Count() > 0 { // the origin has deleted these records too, so they must be stored first
				reader.Rewind(expected)
				return nil
			}
			b.gaps = append(b.gaps, gap)
		}
		if from := max(expected, c.flow.Source.Began); from < off && keepsAll(&c.origin.Current().Set) && !c.from.UsesTransactions() {
			b.gaps = append(b.gaps, bridging.Span{From: from, To: off})
		}
		if !ok {
			return nil
		}
		copied := c.converter.convert(&r, jetstream.Sequence(c.id, off), nowMS)
		if copied == nil {
			continue
		}
		if err := c.admit(b, &r, copied, off); err != nil {
			return endEarly(reader, b, off, err)
		}
		b.Append(copied)
	}
	reader.Release()
	return nil
}

// endEarly ends a batch before the offset at which reading has failed. The next step then reports the failure.
func endEarly(reader *cursor.Cursor, b *batch, at record.Offset, err error) error {
	reader.Rewind(at)
	if b.Count() == 0 {
		return err
	}
	return nil
}

// admit returns why a record cannot be added to a batch, or nil.
func (c *copier) admit(b *batch, original, copied *record.Record, off record.Offset) error {
	t := c.source.stream.topic.Current()
	if recordsize.Copied(original) > t.MessageBytes() {
		return errcode.New(errcode.TooLarge, fmt.Sprintf("%s@%d exceeds the stream's limit of %d bytes", c.from.Address(), off, t.MessageBytes()),
			"raise max_msg_size, or delete that message")
	}
	if err := c.checkSubject(b, off); err != nil {
		return err
	}
	if b.Count() > 0 && b.Size()+record.EncodedBound(copied) > 2*c.bytesMax {
		return errRestart
	}
	if !limits.RollsUpOthers(copied) {
		return nil
	}
	err := b.owner.refusal(access.Delete, t.Meta.Name)
	if err != nil && t.Set.Stream.Config.Rollups {
		return errcode.New(err.Code, fmt.Sprintf("%s@%d is a rollup of other subjects, and %s", c.from.Address(), off, err.What), err.Hint)
	}
	b.rollsUpOther = b.rollsUpOther || err != nil
	return nil
}

// checkSubject returns why the stream may not store the converted record under its subject, or nil. The origin can have
// any subject, because of its own sources and transforms.
func (c *copier) checkSubject(b *batch, off record.Offset) *errcode.Error {
	subject := c.converter.subject
	switch {
	case c.converter.isRenamed && (!jetstream.IsSubject(subject) || !address.ValidSubject(subject)):
		return errcode.New(errcode.BadName, fmt.Sprintf("a transform gives %s@%d an invalid subject", c.from.Address(), off),
			"change the transform, or delete that message")
	case c.converter.isRenamed || b.writesAll || b.permitted == string(subject):
		return nil
	}
	b.permitted = string(subject)
	return b.owner.refusal(access.Produce, b.permitted)
}

// gapIn returns those of the skipped offsets [from, to) that were deleted from the start of the origin.
func (c *copier) gapIn(from, to record.Offset) bridging.Span {
	if from >= to || !mayOvertake(c.origin.Meta.Name, &c.origin.Current().Set, c.isResuming) {
		return bridging.Span{}
	}
	first := c.from.Log().LogStart()
	if c.from.HasRemovals() {
		first = c.from.Removed().Next(first)
	}
	return bridging.Span{From: from, To: min(first, to)}
}

// check returns an error unless a batch may be written. It stores the gaps first, so that no failure hides them.
func (c *copier) check(ctx context.Context, b *batch) error {
	origin := c.origin.Current()
	if epoch, _ := origin.TruncationEpoch(c.id); epoch > c.flow.Source.Epoch {
		return errRestart
	}
	if err := c.source.refusal(origin); err != nil {
		return err
	}
	if err := c.noteSubjects(ctx, origin); err != nil {
		return err
	}
	state := *c.flow.Source
	for _, gap := range b.gaps {
		state = noteGap(state, gap, time.Now().UnixMilli())
	}
	if state.Missed == c.flow.Source.Missed {
		return nil
	}
	if time.Since(time.UnixMilli(c.flow.Source.Gap.Milli)) > time.Minute {
		c.source.stream.runner.log.Warn("the origin of a source has deleted messages before they were copied",
			"stream", c.source.to.Name.Topic, "origin", c.from.Address(), "from", state.Gap.From, "to", state.Gap.To)
	}
	return c.update(ctx, state)
}

// noteDeletion reports the messages that a deleted origin has taken with it. The copier must have ended.
func (c *copier) noteDeletion(ctx context.Context) {
	next := record.Offset(c.next.Load())
	if c.from == nil || c.flow.Source == nil || c.flow.Source.Origin != c.origin.Meta.ID || next < 0 {
		return
	}
	state := noteGap(*c.flow.Source, bridging.Span{From: next, To: c.from.ReadBound()}, time.Now().UnixMilli())
	if state.Missed > c.flow.Source.Missed {
		err := c.update(ctx, state)
		c.source.stream.runner.log.Warn("the origin of a source was deleted before all its messages were copied",
			"stream", c.source.to.Name.Topic, "origin", c.from.Address(), "from", state.Gap.From, "to", state.Gap.To, "err", err)
	}
}

// isPassedDue reports whether storePassed should run again. It runs more often while a crash would cause a false gap.
func (c *copier) isPassedDue(elapsed time.Duration) bool {
	if elapsed < recheckEvery {
		return false
	}
	deleted := c.gapIn(max(c.written, c.flow.Source.Passed.To), record.Offset(c.next.Load()))
	return elapsed >= passedEvery || deleted.From < deleted.To
}

// storeLastPassed is storePassed at the end of an attempt, even if ctx has ended. A former leader stores nothing, because
// it could overwrite the state of its successor.
func (c *copier) storeLastPassed(ctx context.Context) {
	now := c.source.to.Leadership()
	if !now.Leads || now.Since != c.source.epoch || inactive(c.source.stream.topic.Current()) != nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), lastPassedTime)
	defer cancel()
	_ = c.storePassed(ctx, record.Offset(c.next.Load())) // after a failure, the records are read again
}

// storePassed keeps a restart from reading the records below next again, and from reporting their deletion as a gap.
func (c *copier) storePassed(ctx context.Context, next record.Offset) error {
	state := *c.flow.Source
	state.Passed = bridging.Span{From: c.written, To: next}
	if next == c.written || state.Passed == c.flow.Source.Passed {
		return nil
	}
	return c.update(ctx, state)
}

// update changes the state of the flow, and keeps its positions.
func (c *copier) update(ctx context.Context, state bridging.Source) error {
	next := c.flow
	next.Source = &state
	err := c.store(ctx, next)
	if err == nil {
		c.flow = next
	}
	return err
}

// outcome is the completion of a batch that only this leader may write.
type outcome struct {
	commitlog.Outcomes
	epoch record.Epoch
}

// LeaderEpoch implements commitlog.Fenced.
func (o outcome) LeaderEpoch() record.Epoch { return o.epoch }

// write queues a copy of a batch that moves the position to next.
func (c *copier) write(ctx context.Context, encoded record.Batch, b *batch, next record.Offset) (outcome, error) {
	floor := c.flow.Import.Floor
	sequence.SetPosition(encoded, c.flow.Producer(), sequence.Position{Count: uint64(c.written) - floor}, sequence.Position{Count: uint64(next) - floor})
	done := outcome{make(commitlog.Outcomes, 1), c.source.epoch}
	if err := c.source.to.Produce(ctx.Done(), commitlog.Batches{Bytes: encoded, Records: encoded.Count(), RollupDenied: b.rollsUpOther}, done); err != nil {
		return done, err
	}
	return done, nil
}

// errRestart means that the copier must read again from its position, because of a truncation or for a smaller batch.
var errRestart = errors.New("the records are read again")

// awaitOutcome does not end with the copier, because its successor may replace the flow only when no batch is in flight.
func (c *copier) awaitOutcome(done outcome, count int32, next record.Offset) error {
	var o commitlog.Outcome
	select {
	case o = <-done.Outcomes:
	case <-c.source.stream.runner.closed:
		return context.Canceled
	}
	switch {
	case o.Err == nil:
		c.written = next
		c.recordsMax = max(c.recordsMax, 2*count)
		return nil
	case isFull(o.Err) && count > 1:
		c.recordsMax = count / 2
		return errRestart
	}
	return o.Err
}

// isFull reports whether a stream with discard new has refused a message.
func isFull(err *errcode.Error) bool { return err.Code == errcode.StreamFull }
