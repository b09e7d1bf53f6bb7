package logdir

import (
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// AheadIdle is how long a partition that is not written keeps what it holds ahead.
const AheadIdle = preallocateIdle

// GiveIdleBack is what Run does every second.
func (d *Dir) GiveIdleBack(now time.Time) { d.releaseIdleBlocks(now) }

// JournalAccepts reports whether the journal takes entries.
func (d *Dir) JournalAccepts() bool {
	d.journal.mu.Lock()
	defer d.journal.mu.Unlock()
	return d.journal.state != journalStopped
}

// CheckpointWith runs a checkpoint that calls during among the syncs of its segments.
func (d *Dir) CheckpointWith(during func()) {
	d.journal.fileMu.Lock()
	defer d.journal.fileMu.Unlock()
	d.journal.active.logs[&syncHook{sync.OnceFunc(during)}] = 0
	d.journal.checkpoint()
}

type syncHook struct{ call func() }

func (h *syncHook) syncBelow(record.Offset) error {
	h.call()
	return nil
}

// Limits of the journal.
const (
	CreateAfter      = createAfter
	CheckpointAfter  = checkpointAfter
	FlushBytesMax    = flushBytesMax
	GrowthRetryAfter = growthRetryAfter
)

// Replay restores the entries of the journal, as a start does.
func (d *Dir) Replay() error {
	_, err := d.journal.replayer.run(true, func(string, error) bool { return false })
	return err
}

// SearchesOfflineLogs reports whether the next search for offline logs visits all logs.
func (d *Dir) SearchesOfflineLogs() bool { return d.logs.offline.Load() }
