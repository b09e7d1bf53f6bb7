// Package deadletter writes the records that consumer groups give up to a topic, and reads them from there.
package deadletter

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
)

// Box is the topic for the dead letters of one group. The topic need not exist.
type Box struct {
	Broker  *broker.Broker
	Logger  *slog.Logger
	Group   string
	Topic   string
	Sources []string // topics that the group reads
	Ends    Ends     // of the earlier redrives
	// Check returns an error if the letters may not be stored. They wait then, and their records stay in flight. With
	// alters, it also checks that the topic may be changed.
	Check func(alters bool) *errcode.Error
}

// Failed is a record that a group has given up.
type Failed struct {
	group.Failure
	Log        *commitlog.Partition
	Copy       group.Copy // the earlier dead letter of a redriven record, or the zero value
	IsCopyOnly bool       // the offset in Log must not be read
}

// storeTimeout limits one call of Store. It is long, because the next attempt may store the letters twice.
const storeTimeout = time.Minute

// Store writes dead letters and returns when they are durable, with one result for each. No redrive of the group may
// run between the reading of Ends and the return.
func (b Box) Store(ctx context.Context, all []Failed) []error {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	errs := make([]error, len(all))
	t, err := b.ensure(ctx)
	if err == nil {
		err = b.Broker.NoteCopies(ctx, t, b.subjects())
	}
	if err != nil {
		for i := range errs {
			errs[i] = err
		}
		return errs
	}
	b.Ends = b.EndsIn(t)
	var from cursor.Cursor
	stored := make([]outcome, len(all)) // nil: the letter was not written
	for i := range all {
		stored[i], errs[i] = b.write(ctx, &from, &all[i], t)
	}
	if from.Partition() != nil {
		from.Release()
	}
	for i, c := range stored {
		if c == nil {
			continue
		}
		select {
		case fault := <-c:
			if fault != nil {
				errs[i] = fault
			}
		case <-ctx.Done():
			errs[i] = ctx.Err()
		}
	}
	return errs
}

// outcome gets the result of one write.
type outcome chan *errcode.Error

// Resolved implements commitlog.Completion.
func (c outcome) Resolved(o commitlog.Outcome) { c <- o.Err }

// write writes a dead letter. The outcome is nil if the record does not exist any more.
func (b Box) write(ctx context.Context, from *cursor.Cursor, f *Failed, t *broker.Topic) (outcome, error) {
	var r record.Record
	origin, ok, err := b.read(ctx, from, f, &r)
	if !ok {
		return nil, err
	}
	wrap(t, &r, f.Headers(origin.Address, b.Group))
	id := t.Next()
	if r.Key != nil {
		var fault *errcode.Error
		id, fault = t.Choose(ctx, r.Key)
		if fault != nil {
			return nil, fault
		}
	}
	to, fault := t.Partition(id)
	if fault != nil {
		return nil, fault
	}
	origin.timestamp = r.Timestamp
	origin.floor = max(to.HighWatermark(), b.Ends.Next(t.Meta.ID, id))
	r.Headers = append(r.Headers, record.Header{Key: []byte(group.HeaderID), Value: sign(b.Broker.Seals().Key(t), id, &r, origin)})
	if !fitsBatch(&r) {
		return nil, fmt.Errorf("the letter of %s exceeds %d bytes; skip the record with GROUP SEEK", origin.Address, record.BatchBytesMax)
	}
	stored := make(outcome, 1)
	fault = to.Publish(ctx.Done(), &r, stored)
	if fault != nil && fault.Code == errcode.TooLarge { // message.bytes limits clients, and Produce does not check it
		var batch record.Builder
		batch.Reset(nil)
		batch.Append(&r)
		fault = to.Produce(ctx.Done(), commitlog.Batches{Bytes: batch.Finish(0, 0), Records: 1}, stored)
	}
	if fault != nil {
		return nil, fault
	}
	return stored, nil
}

// fitsBatch reports whether stores and replicas accept a batch with a record. Its source may have been compressed.
func fitsBatch(r *record.Record) bool {
	const framingBytesMax = 128
	size := framingBytesMax + len(r.Key) + len(r.Value)
	for _, h := range r.Headers {
		size += len(h.Key) + len(h.Value) + 2*binary.MaxVarintLen32
	}
	return size <= record.BatchBytesMax
}

// read reads a record that was given up. It returns false without an error if the record does not exist any more.
func (b Box) read(ctx context.Context, from *cursor.Cursor, f *Failed, r *record.Record) (origin Origin, ok bool, err error) {
	if !f.IsCopyOnly {
		ok, err = readAt(ctx, from, f.Log, f.Offset, r)
	}
	if ok || err != nil || f.Copy == (group.Copy{}) {
		name := f.Log.Name
		return Origin{Address: string(address.AppendAddress(nil, name.Topic, name.ID, f.Offset)), topicID: name.TopicID}, ok, err
	}
	log, err := Open(ctx, b.Broker, f.Copy)
	if log != nil {
		ok, err = readAt(ctx, from, log, f.Copy.Offset, r)
	}
	ok = ok && CheckCopy(b.Broker, b.Group, f.Copy, r) == nil
	if ok {
		origin = originOf(r)
		Strip(r)
	}
	return origin, ok, err
}

func readAt(ctx context.Context, from *cursor.Cursor, log *commitlog.Partition, at record.Offset, r *record.Record) (bool, error) {
	if from.Partition() != log || from.Offset() != at {
		if from.Partition() != nil {
			from.Release()
		}
		*from = cursor.New(log, at)
		from.Meter()
	}
	off, ok, err := from.Record(ctx, log.ReadBound(), r)
	switch {
	case log.Log().Stats().LogStart > at, err == nil && (!ok || off != at):
		return false, nil
	case err != nil:
		return false, cursor.ReadFailed(log, err)
	}
	return true, nil
}

// ensure returns the topic, which it creates if necessary.
func (b Box) ensure(ctx context.Context) (*broker.Topic, error) {
	if err := b.Check(false); err != nil {
		return nil, err
	}
	if err := b.Broker.Seals().PrepareLetters(); err != nil {
		return nil, err
	}
	if t := b.Broker.Topics().Lookup([]byte(b.Topic)); t != nil && !t.Set.IsKept {
		b.raiseRetention(ctx)
		return b.Broker.Seals().Seal(ctx, t)
	}
	set := setting.Defaults()
	set.RetentionTime = b.retention(set.RetentionTime)
	t, err := b.Broker.CreateTopic(ctx, b.Topic, broker.NewTopic{Set: set, DeadLetters: true, Copied: b.subjects()})
	if fault, ok := errors.AsType[*errcode.Error](err); ok && fault.Code == errcode.TopicExists {
		if t := b.Broker.Topics().Lookup([]byte(b.Topic)); t != nil {
			return t, nil
		}
	}
	return t, err
}

// retention returns the longest retention.time of the sources, and at least d. 0 is for ever.
func (b Box) retention(d time.Duration) time.Duration {
	for _, name := range b.Sources {
		if t := b.Broker.Topics().Lookup([]byte(name)); t != nil && d > 0 && (t.Set.RetentionTime == 0 || t.Set.RetentionTime > d) {
			d = t.Set.RetentionTime
		}
	}
	return d
}

// ExpiresEarly reports whether the topic exists, and has a shorter retention.time than a source.
func (b Box) ExpiresEarly() bool {
	t := b.Broker.Topics().Lookup([]byte(b.Topic))
	return t != nil && b.retention(t.Set.RetentionTime) != t.Set.RetentionTime
}

// Keep prepares the topic for letters, if it exists.
func (b Box) Keep(ctx context.Context) {
	if t := b.Broker.Topics().Lookup([]byte(b.Topic)); t != nil {
		_, _ = b.Broker.Seals().Seal(ctx, t)          // Store retries, and reports a failure
		_ = b.Broker.NoteCopies(ctx, t, b.subjects()) // Store retries this too
		b.raiseRetention(ctx)
	}
}

// subjects returns the subjects of the sources, whose denials also apply to the topic with their letters.
func (b Box) subjects() (subjects []string) {
	for _, name := range b.Sources {
		if t := b.Broker.Topics().Lookup([]byte(name)); t != nil {
			subjects = append(subjects, t.CopiedSubjects()...)
		}
	}
	return subjects
}

// raiseRetention raises the topic's retention.time to that of the sources, if that is allowed. It logs a failure.
func (b Box) raiseRetention(ctx context.Context) {
	if !b.ExpiresEarly() || b.Check(true) != nil {
		return
	}
	err := b.Broker.AlterTopic(ctx, b.Topic, broker.Alteration{Settings: func(s *setting.Topic) *errcode.Error {
		s.RetentionTime = b.retention(s.RetentionTime)
		return nil
	}})
	if err != nil {
		b.Logger.Warn("dead letters may be deleted before their sources, because retention.time was not raised", "group", b.Group, "topic", b.Topic, "err", err)
		return
	}
	b.Logger.Info("retention.time of dead letters is raised to that of their sources", "group", b.Group, "topic", b.Topic)
}
