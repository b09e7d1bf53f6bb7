// Package dedup keeps what a replica needs to recognize records that are sent again: the last batches of idempotent
// producers, and the ids of recent records.
//
// The log is the only authority. A snapshot saves reading all of it, and is used only if it matches the log. So
// snapshots are not synced, and may be deleted at any time. Only the ids, import positions and producers of
// deleted records have files that count. Package derived has the life cycle of the state.
package dedup

import (
	"bytes"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/internal/rules/msgid"
	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/derived"
)

// Log is the log of a replica, including the records above the high watermark.
type Log interface {
	derived.Log
	// FirstSince returns an offset at or shortly before the first record whose timestamp is at least ms.
	FirstSince(ctx context.Context, ms int64) record.Offset
	// WrittenSince returns an offset below which all records were written before a time.
	WrittenSince(at time.Time) record.Offset
	// Scan calls visit for the batches with records in [from, end). It skips damaged and deleted ones.
	Scan(ctx context.Context, from, end record.Offset, visit func(record.Batch)) error
}

// State describes a log up to an offset.
type State struct {
	Producers sequence.Table
	IDs       msgid.Index // no ids are collected while its Window is 0

	unread  []entry // saved ids from end on
	end     record.Offset
	last    derived.BatchID // the newest batch
	files   derived.Rotation
	adopted bool // the Tracker's owner has used the state

	// For trims, which do not run on the owner's goroutine.
	tableMu  sync.Mutex                            // held while Producers changes, and while a trim reads it
	marks    atomic.Pointer[[]sequence.ImportMark] // of Producers
	marksEnd atomic.Int64                          // marks and Producers describe the log at least up to this offset
}

// Origin is the source of batches. It determines the times of their ids.
type Origin uint8

const (
	// Written batches come from this leader, which has added their ids itself.
	Written Origin = iota
	// Replicated batches were written by the leader a moment ago.
	Replicated
	// Old batches have an unknown age. Their ids count from the times that eachID finds.
	Old
)

var idHeader = []byte(jetstream.IDHeader)

// HashHeader has the msgid.ID of an erased message. Its name contains idHeader, so that one search of a batch finds both.
const HashHeader = jetstream.IDHeader + "-Hash"

// apply adds the next batch of the log. Numbered and compressed batches come from PRODUCE, which ignores ids.
func (s *State) apply(b record.Batch, from Origin, now time.Time) {
	s.end, s.last = b.NextOffset(), derived.BatchIDOf(b)
	s.files.UnsavedBytes += int64(len(b))
	if b.Control() || sequence.IsNumbered(b) {
		s.tableMu.Lock()
		defer s.tableMu.Unlock()
	}
	defer s.marksEnd.Store(int64(s.end))
	if b.Control() {
		s.Producers.AddMarker(b, now)
		return
	}
	if sequence.IsNumbered(b) {
		s.Producers.Add(b, now)
		if sequence.IsImport(b.ProducerID()) {
			s.shareMarks()
		}
		return
	}
	if from == Written || s.IDs.Window == 0 {
		return
	}
	eachID(b, func(e entry) {
		at := now
		if from == Old {
			at = e.timeAtMost(now)
		}
		s.addSaved(e.offset+1, now)
		s.IDs.Add(e.id, e.offset, at)
	})
}

// eachID calls visit for the records of a batch that have an id. If their timestamps were old when they arrived, the
// leader has made the arrival the base timestamp.
func eachID(b record.Batch, visit func(entry)) {
	if sequence.IsNumbered(b) || b.Codec() != record.CodecNone || !bytes.Contains(b, idHeader) {
		return
	}
	arrival := b.BaseTimestamp()
	if b.AppendTime() {
		arrival = b.MaxTimestamp()
	}
	var r record.Record
	it := record.NewIterator(b)
	for off, ok := it.Next(&r); ok; off, ok = it.Next(&r) {
		if id := IDOf(&r); id != (msgid.ID{}) && !group.HasLetterTime(&r) { // a dead letter has an id of another topic
			visit(entry{id, off, max(r.Timestamp, arrival)})
		}
	}
}

// IDOf returns the id of a record, or the zero ID.
func IDOf(r *record.Record) msgid.ID {
	if len(r.Headers) == 2 && backup.IsErased(r) && string(r.Headers[1].Key) == HashHeader && len(r.Headers[1].Value) == len(msgid.ID{}) {
		return msgid.ID(r.Headers[1].Value)
	}
	for i := range r.Headers {
		if bytes.Equal(r.Headers[i].Key, idHeader) {
			return msgid.Of(r.Headers[i].Value)
		}
	}
	return msgid.ID{}
}

// catchUp reads the rest of the log.
func (s *State) catchUp(ctx context.Context, l Log) error {
	end, now := l.End(), time.Now()
	if s.end >= end {
		return nil
	}
	if err := l.Scan(ctx, s.end, end, func(b record.Batch) { s.apply(b, Old, now) }); err != nil {
		return err
	}
	s.end = end
	s.addSaved(end, now)
	return nil
}

// setWindow changes the window of the ids. It returns false if ids are needed and were not collected.
func (s *State) setWindow(window time.Duration) bool {
	if s.IDs.Window == 0 && window > 0 {
		return false
	}
	s.IDs.Window = window
	return true
}

// tailBytes is about how much of a log without a snapshot is searched for producers. Reading all of a large adopted log
// would delay its first publish by minutes.
const tailBytes = 256 << 20

// withoutSnapshot returns an empty state that ends where reading must begin.
func withoutSnapshot(ctx context.Context, l Log, window time.Duration) *State {
	stats := l.Stats()
	s := &State{end: stats.LogStart}
	s.IDs.Window = window
	if stats.Bytes <= tailBytes {
		return s
	}
	s.end += record.Offset(float64(stats.Confirmed-stats.LogStart) * (1 - tailBytes/float64(stats.Bytes)))
	if window > 0 {
		since := time.Now().Add(-window)
		recent := min(l.WrittenSince(since), l.FirstSince(ctx, since.UnixMilli()))
		s.end = min(s.end, max(recent, stats.LogStart))
	}
	return s
}
