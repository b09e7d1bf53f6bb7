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

// filler is created at its first use, because plugin processes contain this package too but never write filler.
var filler = sync.OnceValue(func() []byte { return bytes.Repeat([]byte{kafkalog.Filler}, fillMax) })

// preallocate reserves w.blocks on disk. If there is not enough space, it frees the part that it got. It returns no
// error, because the next write reports a problem of the disk.
func (w *appendSlot) preallocate() {
	err := w.file.Preallocate(w.blocks.start, w.blocks.bytes)
	if (errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)) && w.file.Truncate(w.pos) == nil {
		w.length = w.pos // the truncation also removed filler
	}
}

// writeFiller writes w.fill, which is synced together with the write group. Errors are ignored, because filler is only an
// optimization.
func (w *appendSlot) writeFiller() {
	if _, err := w.file.WriteAt(filler()[:w.fill.bytes], w.fill.start); err == nil {
		w.length = w.fill.start + w.fill.bytes
	} else if w.file.Truncate(w.fill.start) == nil { // if both calls fail, the next append detects the wrong size
		w.length = w.fill.start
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
	file := l.file
	size := l.activeLocked().size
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
		err = file.Truncate(size)
		if length == size {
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
	return l.state == stateAttached && (l.preallocated.reserved > 0 || l.preallocated.length > l.activeLocked().size)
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
	for _, l := range d.logs.busy.all() {
		l.mu.Lock()
		idle := l.hasPreallocatedLocked() && now.Sub(l.activeLocked().written) >= preallocateIdle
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
