package cleaner

import (
	"cmp"
	"context"
	"errors"
	"io"
	"math"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/internal/rules/msgid"
	"github.com/trunkline-mq/trunkline/internal/rules/offsetrange"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/record/codec"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/dedup"
)

// errUncommitted means that a replica has yet to learn that the segment to rewrite is committed.
var errUncommitted = errors.New("the replica lags behind its leader")

// Erase takes the contents of a removed message out of the files of this broker's replica. Unlike a pass, it leaves a
// blank record, so it also works for the last record, and for one whose message id still counts.
func Erase(ctx context.Context, p *commitlog.Partition, at record.Offset) error {
	for {
		err := eraseAll(ctx, p, offsetrange.List{{From: at, To: at + 1}})
		if !isTransient(err) || backoff.Sleep(ctx, commitPause) != nil {
			return err
		}
	}
}

func isTransient(err error) bool {
	return errors.Is(err, errUncommitted) || errors.Is(err, logio.ErrMoved) || errors.Is(err, storage.ErrOffsetOutOfRange)
}

// eraseCopies repeats the erasures of a standby's source. Each replica stores their list, and goes through it again after a
// restart. An erasure waits until the replica has removed its message.
func (w *work) eraseCopies(ctx context.Context) error {
	removed := w.Partition.Removals().ForGood()
	if !w.IsCopy || removed == nil {
		return nil
	}
	own, err := w.Partition.LocalReplica()
	if err != nil {
		return err
	}
	start := own.Log().LogStart()
	removedIn := func(r offsetrange.Range) offsetrange.List {
		return offsetrange.Missing(removed, max(r.From, start), max(r.To, start)).Add(offsetrange.Range{From: r.From, To: min(r.To, start)})
	}
	t := w.task
	now := w.Partition.Removals().Erasures()
	last, earlier := now.Since(t.erasures)
	t.erasures = now
	for _, at := range last {
		t.unerased = t.unerased.Add(offsetrange.Range{From: at, To: at + 1})
	}
	for _, r := range removedIn(earlier) {
		t.unerased = t.unerased.Add(r)
	}
	var due offsetrange.List
	for _, r := range t.unerased {
		due = append(due, removedIn(r)...)
	}
	if len(due) == 0 {
		return nil
	}
	err = eraseAll(ctx, w.Partition, due)
	if err == nil {
		t.unerased = t.unerased.Without(due)
	}
	if isTransient(err) { // the next visit continues
		return nil
	}
	return err
}

// eraseAll erases the removed messages at some offsets. It rewrites each of their segments once.
func eraseAll(ctx context.Context, p *commitlog.Partition, offsets offsetrange.List) error {
	for {
		own, err := p.LocalReplica()
		if err != nil {
			return err
		}
		if len(offsets) == 0 {
			return own.DiscardJournal()
		}
		next, err := eraseInSegment(ctx, own, offsets)
		if err != nil {
			return err
		}
		offsets = offsets.Without(offsetrange.List{{To: next}})
	}
}

// eraseInSegment erases the messages in the segment of the first offset, and returns where that segment ends.
func eraseInSegment(ctx context.Context, own *commitlog.LocalReplica, offsets offsetrange.List) (next record.Offset, _ error) {
	segments := own.Segments()
	if len(segments) == 0 {
		return 0, commitlog.ErrNoReplica
	}
	first := offsets[0].From
	if first < segments[0].Base {
		return segments[0].Base, nil
	}
	i := len(segments) - 1
	for next = math.MaxInt64; segments[i].Base > first; i-- {
		next = segments[i].Base
	}
	offsets = offsets.Without(offsetrange.List{{From: next, To: math.MaxInt64}})
	if offsets[len(offsets)-1].To > own.Committed {
		return 0, errUncommitted
	}
	if !slices.ContainsFunc(offsets, func(r offsetrange.Range) bool { return !isBlank(ctx, own.Log(), r) }) {
		return next, nil
	}
	s := segments[i]
	if i == len(segments)-1 {
		return 0, cmp.Or(own.Roll(ctx), logio.ErrMoved) // the next attempt finds the segment sealed
	}
	if s.Next > own.Committed {
		return 0, errUncommitted
	}
	return next, own.Replace(ctx, s.Base, s.Next, func(w io.Writer) error {
		return copyErased(ctx, own.Log(), offsetrange.Range{From: max(s.Base, own.Log().LogStart()), To: s.Next}, offsets, w)
	})
}

// isBlank reports whether the log certainly has no contents at some offsets, so that a repeated erasure rewrites nothing.
func isBlank(ctx context.Context, l commitlog.Log, offsets offsetrange.Range) bool {
	r, err := l.Reader(ctx, offsets.From)
	if err != nil {
		return false
	}
	defer r.Idle()
	var records codec.Reader
	defer records.Close()
	var one record.Record
	for {
		b, err := r.Next(ctx, offsets.To)
		if err != nil {
			return errors.Is(err, logio.ErrEnd)
		}
		records.Reset(b, record.BatchBytesMax)
		for o, ok := records.Next(&one); ok; o, ok = records.Next(&one) {
			if offsets.From <= o && o < offsets.To && !b.Control() && !hasOnlyBlankFields(&one) {
				return false
			}
		}
		if records.Err() != nil {
			return false
		}
	}
}

// copyErased writes some batches of a log, with blank records at the erased offsets.
func copyErased(ctx context.Context, l commitlog.Log, offsets offsetrange.Range, erased offsetrange.List, w io.Writer) error {
	if offsets.From >= offsets.To {
		return nil
	}
	r, err := l.Reader(ctx, offsets.From)
	if err != nil {
		return err
	}
	defer r.Idle()
	var thinner codec.Thinner
	defer thinner.Close()
	for {
		b, err := r.Next(ctx, offsets.To)
		if errors.Is(err, logio.ErrEnd) {
			return nil
		}
		if err == nil && erased.CountIn(b.BaseOffset(), b.NextOffset()) > 0 && !b.Control() {
			b, err = thinner.Replace(b, erased.Contains, blank)
		}
		if err == nil {
			_, err = w.Write(b)
		}
		if err != nil {
			return err
		}
	}
}

// blank leaves only the hash of the message id, from which a replica rebuilds its deduplication. The other headers have no
// effect any more, because a stream rebuilds its rules from the stored removals and the records that are not removed.
func blank(r *record.Record) {
	headers := []record.Header{{Key: []byte(backup.ErasedHeader), Value: []byte{}}}
	if id := dedup.IDOf(r); id != (msgid.ID{}) && !group.HasLetterTime(r) { // a dead letter has an id of another topic
		headers = append(headers, record.Header{Key: []byte(dedup.HashHeader), Value: id[:]})
	}
	r.Key = nil
	r.Value = []byte{}
	r.Headers = headers
}

// hasOnlyBlankFields also checks the other headers, because a client can send backup.ErasedHeader.
func hasOnlyBlankFields(r *record.Record) bool {
	if !backup.IsErased(r) || len(r.Headers[0].Value) > 0 {
		return false
	}
	return len(r.Headers) == 1 || len(r.Headers) == 2 && string(r.Headers[1].Key) == dedup.HashHeader && len(r.Headers[1].Value) == len(msgid.ID{})
}
