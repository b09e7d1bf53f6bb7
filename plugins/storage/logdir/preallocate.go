package logdir

import (
	"errors"
	"syscall"
	"time"
)

// preallocate reserves w.blocks on disk. If there is not enough space, it frees the part that it got. It returns no
// error, because the next write reports a problem of the disk.
func (w *appendSlot) preallocate() {
	err := w.file.Preallocate(w.blocks.start, w.blocks.bytes)
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		_ = w.file.Truncate(w.pos)
	}
}

// releaseBlocks frees the blocks beyond the end of the active segment. The caller must prevent new appends. The function
// waits for an append in progress and for other callers. It returns an error if the directory is fenced, or if the file has
// the wrong size.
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
	l.preallocated = preallocation{}
	l.use.count++ // delays a recovery, which could shorten the file before Truncate lengthens it again
	l.mu.Unlock()
	err := l.checkSize(file, size) // if it is too short, the next append or CheckFiles takes the log offline
	if err == nil {
		_ = file.Truncate(size) // remaining blocks are freed when the log is opened next, or with the segment
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.releaseLocked()
	return err
}

// hasPreallocatedLocked reports whether there may be blocks beyond the end of the active segment.
func (l *Log) hasPreallocatedLocked() bool {
	return l.state == stateAttached && l.preallocated.reserved > 0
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
