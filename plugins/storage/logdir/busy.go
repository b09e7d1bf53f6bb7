package logdir

import (
	"maps"
	"slices"
	"sync"
	"time"
)

// busyTime is how long a log stays busy after an append. It includes the next check of its files.
const busyTime = 2 * watchEvery

// busyLogs are the logs that may need a note, a check of their files or the release of blocks. The periodic tasks leave
// the others out. Its lock may be taken under Log.mu.
type busyLogs struct {
	mu   sync.Mutex
	logs map[*Log]struct{}
}

func (b *busyLogs) all() []*Log {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Collect(maps.Keys(b.logs))
}

func (l *Log) setBusyLocked(busy bool) {
	if l.use.busy == busy {
		return
	}
	l.use.busy = busy
	b := &l.dir.logs.busy
	b.mu.Lock()
	defer b.mu.Unlock()
	if !busy {
		delete(b.logs, l)
		return
	}
	if b.logs == nil {
		b.logs = make(map[*Log]struct{})
	}
	b.logs[l] = struct{}{}
}

// endBusy removes the log from the busy ones if nothing is left to do.
func (l *Log) endBusy() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.state == stateClosed || len(l.segments) == 0 {
		l.setBusyLocked(false)
		return
	}
	isRecent := time.Since(l.activeLocked().written) < busyTime
	l.setBusyLocked(isRecent || l.notes.pending || l.notes.sending || l.hasPreallocatedLocked())
}
