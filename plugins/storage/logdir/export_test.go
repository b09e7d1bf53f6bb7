package logdir

import (
	"time"

	"github.com/trunkline-mq/trunkline/plugins/internal/ahead"
)

// AheadIdle is how long a partition that is not written keeps what it holds ahead.
const AheadIdle = ahead.IdleTime

// GiveIdleBack is what Run does every second.
func (d *Dir) GiveIdleBack(now time.Time) { d.releaseIdleBlocks(now) }

// JournalAccepts reports whether the journal takes entries.
func (d *Dir) JournalAccepts() bool {
	d.journal.mu.Lock()
	defer d.journal.mu.Unlock()
	return d.journal.accepts
}
