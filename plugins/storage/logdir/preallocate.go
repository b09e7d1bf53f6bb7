package logdir

import (
	"bytes"
	"errors"
	"fmt"
	"sync"
	"syscall"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/kafkalog"
)

// The writer reserves disk blocks beyond the end of the active segment, in steps that grow with the segment. Reserved
// blocks do not change the length of the file. They do not guarantee that the next write succeeds.
//
// All partitions together reserve at most half of the space that their data takes, so that many small partitions do not
// fill the disk. An idle partition returns its blocks.
const (
	aheadPart = 2 // a step is half of the segment's size
	aheadMin  = 64 << 10
	aheadMax  = 8 << 20
	// aheadIdle is how long an idle partition keeps reserved blocks.
	aheadIdle = 10 * time.Second
	// aheadLeft is the disk space that a file may use beyond its length. If a file uses more, the core that opens it
	// frees the reserved blocks. The limit is not 0, because file systems also count some blocks of their own.
	aheadLeft = 64 << 10
)

// Filler is meaningless bytes beyond the end of a log. The core writes filler after small groups that it syncs. Later
// groups overwrite the filler, so the file does not grow with each group. The sync of a file that has grown needs a
// commit of the file system's journal, and not only a write of the data. On ext4, filler shortens the sync of 25 KiB
// from 0.30 ms to 0.19 ms.
//
// If a core was killed, recovery removes its filler. Recovery accepts at most 1 MiB of filler, so fillMax must not be
// larger.
const (
	fillBlock = 4 << 10 // size of a file system block; filler in the last block takes no extra space
	fillMax   = 256 << 10
	// fillGroupMax is the size of the largest group with filler. For larger groups, writing each place twice takes
	// longer than the commit.
	fillGroupMax = 64 << 10
	// fillBusyMax replaces fillGroupMax while other logs are being synced. They share the commit, and need the disk's
	// bandwidth.
	fillBusyMax = 8 << 10
)

// filler is created at its first use, because plugin processes contain this package too but never write filler.
var filler = sync.OnceValue(func() []byte { return bytes.Repeat([]byte{kafkalog.Filler}, fillMax) })

// preallocation tracks the space beyond the end of the active segment. Guarded by Log.mu.
//
// The core reserves blocks for half as much data as the segment holds, but for at most 8 MiB. So small partitions stay
// small. The core returns the blocks when a segment is sealed, parked or closed, and after ten seconds without a write.
// When the disk is full, it returns the blocks of all logs. If a core was killed, the next core that opens the log
// frees the blocks, so that stores need no code for this. PUNCH_HOLE was rejected, because ext4 (Linux 6.18) ignores it
// beyond the end of a file.
//
// On ext4 and XFS, the core also writes filler after small groups. A lone durable publish then takes 0.35 ms instead of
// 0.42 ms. Before a segment is sealed, the core cuts the filler off and syncs the file, because otherwise the filler
// could return after a power loss. If this fails, the directory is fenced. Recovery removes the filler of a killed core
// without reporting lost data.
//
// Three alternatives to filler were rejected. Zeros look like data that a file system has lost. With fallocate without
// KEEP_SIZE, each sync still needs a commit, because the file system converts unwritten blocks. Syncing one group while
// the next is written makes groups smaller.
type preallocation struct {
	until  int64 // end of the reserved blocks; 0: none
	length int64 // size of the file; larger than the log if it has filler
}

// fill returns the range for filler after a group with the given size and end position. Filler is as long as the
// segment so far, in whole blocks, so its cost is in proportion to the data. It never exceeds the segment's maximum
// size. The first group of a segment gets no filler, because many partitions are written only once.
func (a *preallocation) fill(size, end, most int64) span {
	if size > fillGroupMax || size == end || end < a.length {
		return span{}
	}
	until := min(max(2*end/fillBlock*fillBlock, fillBlock), end+fillMax, most)
	return span{end, max(until-end, 0)}
}

// extend returns the range of blocks to reserve for a group with the given end position. The range is empty if enough
// blocks are reserved. It never exceeds the segment's maximum size.
func (a *preallocation) extend(end, most int64) span {
	if end <= a.until {
		return span{}
	}
	until := min(end+min(end/aheadPart, aheadMax), most)
	from := max(a.until, end)
	if until-from < aheadMin && until < most || until <= from {
		return span{}
	}
	a.until = until
	return span{from, until - from}
}

// preallocate reserves w.blocks on disk. If there is not enough space, it frees the part that it got. It returns no
// error, because the next write reports a problem of the disk.
func (w *appendSlot) preallocate() {
	err := w.file.Preallocate(w.blocks.from, w.blocks.bytes)
	if (errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)) && w.file.Truncate(w.pos) == nil {
		w.length = w.pos // the truncation also removed filler
	}
}

// writeFiller writes w.fill, which is synced together with the group. Errors are ignored, because filler is only an
// optimization.
func (w *appendSlot) writeFiller() {
	if _, err := w.file.WriteAt(filler()[:w.fill.bytes], w.fill.from); err == nil {
		w.length = w.fill.from + w.fill.bytes
	} else if w.file.Truncate(w.fill.from) == nil { // if both calls fail, the next append detects the wrong size
		w.length = w.fill.from
	}
}

// releaseBlocks frees everything beyond the end of the active segment. The caller must prevent new appends. The
// function waits for an append in progress and for other callers. After an error the directory is fenced, and filler
// may remain. Reserved blocks that cannot be freed now are freed when the log is opened next, or with the segment.
func (l *Log) releaseBlocks() error {
	l.mu.Lock()
	for l.use.count > 0 && !l.dir.pinned() {
		l.use.idle.Wait()
	}
	if !l.hasPreallocatedLocked() {
		l.mu.Unlock()
		return l.dir.fenceErr()
	}
	file, size := l.file, l.activeLocked().size
	length := max(l.preallocated.length, size)
	l.preallocated = preallocation{}
	l.use.count++ // delays a recovery, which could shorten the file before Truncate lengthens it again
	l.mu.Unlock()
	now, err := file.Size()
	if err == nil && now < size { // the next append or CheckFiles takes the log offline
		l.mu.Lock()
		defer l.mu.Unlock()
		l.releaseLocked()
		return fmt.Errorf("%w: the active segment was shortened from %d to %d bytes", ErrLostRecords, size, now)
	}
	if err == nil && now > length {
		err = fmt.Errorf("segment is %d bytes long, its writer left it with %d", now, length)
	}
	if err == nil {
		if err = file.Truncate(size); length == size {
			err = nil // the file had no filler, and remaining blocks do no harm
		}
	}
	// Without the sync, the removed bytes can return after a power loss. But a sealed segment must end with its last
	// batch.
	if err == nil && length > size {
		err = l.syncActive(file)
	}
	if err != nil {
		err = l.fenceUnknown("cut the filler off", err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.releaseLocked()
	return err
}

// hasPreallocatedLocked reports whether there may be blocks or filler beyond the end of the active segment.
func (l *Log) hasPreallocatedLocked() bool {
	return l.state == stateAttached && (l.preallocated.until > 0 || l.preallocated.length > l.activeLocked().size)
}

// removeFiller blocks appends and removes everything beyond the end of the log.
func (l *Log) removeFiller() {
	l.mu.Lock()
	for l.use.paused {
		l.use.idle.Wait()
	}
	l.use.paused = true
	l.mu.Unlock()
	defer l.resumeAppends()
	_ = l.releaseBlocks() // after an error the directory is fenced
}

// releaseIdleBlocks returns the reserved blocks of idle partitions.
func (d *Dir) releaseIdleBlocks(now time.Time) {
	for _, l := range d.all() {
		l.mu.Lock()
		idle := l.hasPreallocatedLocked() && now.Sub(l.activeLocked().written) >= aheadIdle
		l.mu.Unlock()
		if idle {
			l.releaseBlocksIfIdle()
		}
	}
}

// releaseBlocksIfIdle calls releaseBlocks if the log is not in use. Goroutines other than the log's writer may call it.
func (l *Log) releaseBlocksIfIdle() {
	l.mu.Lock()
	busy := !l.hasPreallocatedLocked() || l.use.count > 0 || l.use.paused
	l.use.paused = l.use.paused || !busy
	l.mu.Unlock()
	if busy {
		return
	}
	defer l.resumeAppends()
	_ = l.releaseBlocks() // after an error the directory is fenced
}
