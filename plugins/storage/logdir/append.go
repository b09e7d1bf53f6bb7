package logdir

import (
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/internal/failpoint"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/journal"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// epochOf returns the leader epoch of the batches, or an error if they have different ones.
func epochOf(g logio.WriteGroup) (record.Epoch, error) {
	epoch := record.Batch(g.Bytes).Epoch()
	at := 0
	for rest := range g.Parts {
		for len(rest) > 0 {
			size, err := record.SizeOf(rest)
			if err != nil || size > len(rest) {
				return 0, fmt.Errorf("group has no whole batch at byte %d", at)
			}
			if other := record.Batch(rest).Epoch(); other != epoch {
				return 0, fmt.Errorf("group has batches of leader epochs %d and %d", epoch, other)
			}
			rest = rest[size:]
			at = at + size
		}
	}
	return epoch, nil
}

// Append writes g at the end of the log. When it returns nil, the log can read g. With SyncBatch, g and all earlier
// records are also durable, and the canary has confirmed that the directory works. Only one goroutine may append to a
// log.
//
// After these errors g is certainly not in the log: *FullError, *TooManyError, ErrNoStore (a roll found no plugin until
// ctx ended), ErrFenced and ErrClosed. After ErrUnknown, g may or may not be in the log, and the directory is fenced.
// ctx limits the wait for a plugin but not for the disk.
func (l *Log) Append(ctx context.Context, g logio.WriteGroup) error {
	err := l.appendOnce(ctx, g)
	if needsReserve(g, err) && l.Compacts() && l.BorrowReserve(ctx) == nil {
		return l.appendOnce(ctx, g)
	}
	return err
}

func needsReserve(g logio.WriteGroup, err error) bool {
	if err == nil || !g.Urgent {
		return false
	}
	_, isFull := errors.AsType[*logio.FullError](err)
	return isFull
}

func (l *Log) appendOnce(ctx context.Context, g logio.WriteGroup) error {
	w, err := l.begin(ctx, g)
	if err != nil {
		return err
	}
	err = l.write(&w, g)
	l.mu.Lock()
	var due byteRange
	if err == nil {
		due = l.confirmLocked(g, &w)
	}
	if due.bytes > 0 {
		l.mu.Unlock()
		writeback(w.file, due) // may wait for the disk, without blocking anything else
		l.mu.Lock()
	}
	l.releaseLocked()
	l.mu.Unlock()
	if errors.Is(err, ErrLostRecords) {
		l.lose(ctx, err)
	}
	failpoint.Hit("core.append.confirmed")
	return err
}

// appendSlot is the permission to write the active segment at pos. It ends with releaseLocked.
type appendSlot struct {
	file   vfs.File
	pos    int64
	sync   bool          // sync the write group before it is confirmed
	entry  journal.Entry // without a Dir, the segment is synced and not the journal
	blocks byteRange     // disk blocks to reserve before the write; may be empty
}

// begin reserves the end of the active segment for g. If g does not fit, it rolls the log first.
func (l *Log) begin(ctx context.Context, g logio.WriteGroup) (appendSlot, error) {
	size := int64(g.Size())
	pinned := l.dir.pinned()
	epoch, err := epochOf(g)
	if err != nil {
		return appendSlot{}, err
	}
	mayExceed := false // the size of a segment
	for {
		health := l.dir.Healthy()
		usesReserve := needsReserve(g, health) // then it takes no more space than its own
		if health != nil && !usesReserve {
			return appendSlot{}, health
		}
		l.mu.Lock()
		for l.use.paused && l.refusalLocked() == nil {
			l.use.idle.Wait() // a pause is as short as a sync and a few calls to the plugin
		}
		if err := l.refusalLocked(); err != nil {
			l.mu.Unlock()
			return appendSlot{}, err
		}
		if l.state == stateParked {
			l.mu.Unlock()
			if err := l.unpark(ctx, ctx); err != nil {
				return appendSlot{}, err
			}
			continue
		}
		active := l.activeLocked()
		if g.Base != active.next {
			defer l.mu.Unlock()
			return appendSlot{}, fmt.Errorf("group begins at %d, the log ends at %d", g.Base, active.next)
		}
		if epoch != l.epochs.current {
			defer l.mu.Unlock() // the log was recovered under a newer epoch after the write group was stamped
			return appendSlot{}, fmt.Errorf("group is of leader epoch %d, the log of %d", epoch, l.epochs.current)
		}
		if l.epochs.uncertain {
			l.mu.Unlock()
			if err := l.BeginEpoch(ctx, epoch); err != nil {
				return appendSlot{}, err
			}
			continue
		}
		most := l.dir.recordsMax()
		if n := int64(g.Next - g.Base); n > most {
			defer l.mu.Unlock()
			return appendSlot{}, &TooManyError{Records: n, Max: most}
		}
		fits := active.size+size <= l.set.SegmentBytes || mayExceed
		if active.size == 0 || fits && int64(g.Next-active.base) <= most {
			l.use.count++
			l.dir.files.touch(active)
			w := appendSlot{file: l.file, pos: active.size, sync: l.set.Sync.Mode == SyncBatch}
			// Files in memory, and partitions that are written only once, get no reserved blocks.
			if w.pos > 0 && !pinned && !usesReserve {
				w.blocks = l.preallocated.extend(w.pos+size, l.set.SegmentBytes)
			}
			if w.sync && !usesReserve {
				w.entry = l.journalEntryLocked(g)
			}
			l.mu.Unlock() // no defer, because a defer in a loop allocates
			return w, nil
		}
		l.mu.Unlock()
		err := l.roll(ctx, ctx)
		if pinned && !mayExceed && needsReserve(g, err) { // memory has no reserve, and only the end of a transaction frees it
			mayExceed = true
			continue
		}
		if err != nil {
			return appendSlot{}, err
		}
		l.expireRolled(ctx)
	}
}

// journalEntryLocked returns the entry for g. It is empty if g is too large for the journal, or if a replay could not
// restore it.
func (l *Log) journalEntryLocked(g logio.WriteGroup) journal.Entry {
	own := &l.durable.journal
	active := l.activeLocked()
	followsDurableBatch := active.size > 0 && own.anchor != (journal.Anchor{}) && l.durable.end() == g.Base
	if own.dir == "" || g.Size() > l.dir.journal.opt.GroupMax || !followsDurableBatch {
		return journal.Entry{}
	}
	return journal.Entry{Dir: own.dir, Segment: active.base, Position: active.size, Anchor: own.anchor, Batches: g.Joined()}
}

func (l *Log) activeLocked() *segment { return l.segments[len(l.segments)-1] }

// releaseLocked ends one use of the active file and wakes the goroutines that wait for this.
func (l *Log) releaseLocked() {
	l.use.count--
	l.use.idle.Broadcast()
}

// checkSize verifies that the active segment ends where the core has left it, because no other process may write it. A
// shorter file returns ErrLostRecords, and a longer one fences the directory.
func (l *Log) checkSize(file vfs.File, want int64) error {
	size, err := file.Size()
	if err == nil && size < want {
		return fmt.Errorf("%w: the active segment was shortened from %d to %d bytes", ErrLostRecords, want, size)
	}
	if err == nil && size > want {
		err = fmt.Errorf("segment is %d bytes long, its writer left it with %d", size, want)
	}
	if err != nil {
		return l.fenceUnknown("measure", err)
	}
	return nil
}

// write writes g at the slot's position and syncs it if required.
func (l *Log) write(w *appendSlot, g logio.WriteGroup) error {
	err := l.checkSize(w.file, w.pos)
	if err != nil {
		return err
	}
	if w.blocks.bytes > 0 {
		w.preallocate()
	}
	failpoint.Hit("core.append.begun")
	if err := w.writeGroup(g, w.sync && w.entry.Dir == "" && !l.dir.isSyncing()); err != nil {
		if !isFull(err) {
			return l.fenceUnknown("write", err)
		}
		return l.undoWrite(w, err)
	}
	failpoint.Hit("core.append.written")
	if g.Written != nil {
		g.Written()
	}
	if !w.sync {
		return nil
	}
	journaled := false
	if w.entry.Dir != "" {
		journaled, err = l.dir.journal.commit(l, &w.entry, g.Next)
	}
	if !journaled {
		w.entry.Dir = ""
		err = l.syncActive(w.file)
	}
	if err != nil {
		return l.fenceUnknown("sync", err)
	}
	failpoint.Hit("core.append.synced")
	return nil
}

// pieceBytes is the size of the pieces in which a large write group is written.
const pieceBytes = 256 << 10

// writeGroup writes g at the slot's position. If early is true, it asks the kernel to start writing to disk after each
// piece of a large write group. The sync reports errors of these early disk writes.
//
// On an idle disk, this shortens the sync of 1 MiB from 1.1 ms to 0.9 ms. On a busy one, the additional requests cost a
// tenth of the throughput.
func (w *appendSlot) writeGroup(g logio.WriteGroup, early bool) error {
	from := w.pos
	pos := w.pos
	end := w.pos + int64(g.Size())
	for rest := range g.Parts {
		for len(rest) > 0 {
			piece := rest
			if early && len(rest) >= 2*pieceBytes {
				piece = rest[:pieceBytes]
			}
			if _, err := w.file.WriteAt(piece, pos); err != nil {
				return err
			}
			rest = rest[len(piece):]
			pos = pos + int64(len(piece))
			if early && min(pos-from, end-pos) >= pieceBytes {
				writeback(w.file, byteRange{start: from, bytes: pos - from})
				from = pos
			}
		}
	}
	return nil
}

// undoWrite removes the written part of a write group after ENOSPC and syncs the file, so that the write group is
// certainly not in the log. Without the sync, the removed bytes can return after a power loss.
func (l *Log) undoWrite(w *appendSlot, cause error) error {
	if err := w.file.Truncate(w.pos); err != nil {
		return l.fenceUnknown("cut back after a full disk", err)
	}
	if err := l.syncActive(w.file); err != nil {
		return l.fenceUnknown("sync after a full disk", err)
	}
	if !errors.Is(cause, syscall.EFBIG) { // EFBIG means that the file is too large, not that the disk is full
		l.dir.setFull(cause)
	}
	return &logio.FullError{Err: cause}
}

func (l *Log) fenceUnknown(doing string, err error) error {
	err = fmt.Errorf("%s on %s: %w", doing, l.part, err)
	l.dir.Fence(err)
	return fmt.Errorf("%w: %w", logio.ErrUnknown, err)
}

// isFull reports whether a write failed for lack of space. Then at most a part of the data was written.
func isFull(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) || errors.Is(err, syscall.EFBIG)
}

// confirmLocked moves the end of the log past g. It returns the range that the kernel should start to write to disk.
func (l *Log) confirmLocked(g logio.WriteGroup, w *appendSlot) byteRange {
	active := l.activeLocked()
	active.written = time.Now()
	l.setBusyLocked(true)
	active.note(active.written, g.Age, active.size == 0)
	l.use.appended += int64(g.Size())
	active.next = g.Next
	active.size = w.pos
	for part := range g.Parts {
		l.noteBatchesLocked(active, part, active.size)
		active.size += int64(len(part))
	}
	l.confirmed = g.Next
	if w.entry.Dir != "" {
		l.durable.journal.next = g.Next
		active.early = true // the store gets no note until the checkpoint
		return l.durable.nextWriteback(active, journaledWritebackBytes)
	}
	if w.sync {
		l.durable.synced = mark{g.Next, active.size}
		return byteRange{}
	}
	if l.durable.since.IsZero() {
		l.durable.since = active.written
	}
	return l.durable.nextWriteback(active, writebackBytes)
}

// noteBatchesLocked adds the written batches to two indexes: the core's own, and the one that the plugin stores. The
// plugin gets entries by Kafka's rule: a batch has an entry if more than indexInterval bytes were written between the
// previous entry and this batch.
func (l *Log) noteBatchesLocked(s *segment, group []byte, pos int64) {
	for len(group) > 0 {
		b := record.Batch(group)
		b = b[:b.Size()]
		l.durable.journal.anchor = journal.Anchor(b)
		s.noteBatch(b.BaseOffset(), pos, s.maxTimestamp)
		if t := b.MaxTimestamp(); t > s.maxTimestamp {
			s.maxTimestamp, s.maxOffset = t, b.LastOffset()
		}
		if l.notes.due(int64(len(b))) {
			l.notes.add(storage.Entry{Last: b.LastOffset(), Position: pos, MaxTimestamp: s.maxTimestamp, MaxOffset: s.maxOffset})
		}
		group = group[len(b):]
		pos = pos + int64(len(b))
	}
}

// TooManyError means that a write group has more records than a segment of the store can hold. Nothing was written.
type TooManyError struct{ Records, Max int64 }

func (e *TooManyError) Error() string {
	return fmt.Sprintf("%d records at once, and a segment of this store holds %d", e.Records, e.Max)
}
