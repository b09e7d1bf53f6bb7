package logdir

import (
	"time"
)

// AheadIdle is how long a partition that is not written keeps what it holds ahead.
const AheadIdle = preallocateIdle

// GiveIdleBack is what Run does every second.
func (d *Dir) GiveIdleBack(now time.Time) { d.releaseIdleBlocks(now) }

// JournalAccepts reports whether the journal takes entries.
func (d *Dir) JournalAccepts() bool {
	d.journal.mu.Lock()
	defer d.journal.mu.Unlock()
	return d.journal.accepts
}
