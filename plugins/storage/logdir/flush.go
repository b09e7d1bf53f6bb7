package logdir

import (
	"runtime"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/sys"
	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/internal/failpoint"
)

const (
	// flushBytesMax limits the memory of the pending entries. Further appends wait for the next flush.
	flushBytesMax = 3 << 20
	// gatherRounds limits how often a flush lets other appends run first.
	gatherRounds = 4
)

// flushing writes many entries at once. The first append that finds no flush in progress does the next one for all.
//
// The journal bypasses the page cache, so it is written in whole blocks. Each flush repeats the incomplete block with
// which the previous flush has ended, as the page cache would.
type flushing struct {
	done         *sync.Cond
	pending      []byte     // that incomplete block, and the entries that wait
	write        blockWrite // the running flush, or else the last one, whose memory is used again
	size, synced int        // of the active half, with and without the entries that wait
	waiting      int        // number of appends that wait for a flush
	entries      int        // in pending
	flushes      int        // flushes since the active half began
	shared       bool       // the last flush had several entries
	last         time.Time  // when the last flush has ended
	running      bool
	err          error // why no entry above synced will be durable
}

// blockWrite waits for the disk in its write as well as in its sync, so the directory watches and times both together.
type blockWrite struct {
	file     vfs.File
	blocks   []byte
	position int64
}

// Sync writes the blocks and makes them durable.
func (w *blockWrite) Sync() error {
	if _, err := w.file.WriteAt(w.blocks, w.position); err != nil {
		return err
	}
	return w.file.Sync()
}

// begin continues at the start of an empty half.
func (f *flushing) begin(h *journalHalf) {
	f.pending = append(vfs.GrowBlocks(f.pending[:0], h.blockBytes()), h.header()...)
	f.size = len(f.pending)
	f.synced = f.size
	f.flushes = 0
	f.err = nil
}

// prepareWrite moves the pending entries to f.write.
func (f *flushing) prepareWrite(file vfs.File, h *journalHalf) {
	entries := f.pending
	block := h.blockBytes()
	incomplete := entries[len(entries)/block*block:]
	f.pending = append(vfs.GrowBlocks(f.write.blocks[:0], block), incomplete...)
	blocks := entries[:(len(entries)+block-1)/block*block]
	clear(blocks[len(entries):]) // the memory may hold valid entries of an earlier flush
	f.write = blockWrite{file: file, blocks: blocks, position: h.start + int64(f.size-len(entries))}
}

// flushLocked writes and syncs the pending entries. It releases the lock meanwhile.
func (j *sharedJournal) flushLocked() {
	f := &j.flush
	f.running = true
	if f.entries > 1 || f.shared {
		j.gatherLocked()
	}
	f.shared = f.entries > 1
	f.entries = 0
	f.flushes++
	end := f.size
	if len(f.pending) >= flushBytesMax {
		f.done.Broadcast() // for admitLocked
	}
	f.prepareWrite(j.file, j.active)
	j.mu.Unlock()
	err := j.sync(&f.write)
	failpoint.Hit("core.journal.synced")
	j.mu.Lock()
	f.running = false
	f.last = time.Now()
	f.err = err
	if err == nil {
		f.synced = end
	} else {
		j.state = journalStopped
	}
	f.done.Broadcast()
}

// gatherLocked lets the other appends of the same burst join the flush. On a busy machine their threads first need this
// processor, and an idle one returns at once. A timer would delay every append. A lone writer skips this.
func (j *sharedJournal) gatherLocked() {
	for size, round := 0, 0; size < j.flush.size && round < gatherRounds; round++ {
		size = j.flush.size
		j.mu.Unlock()
		runtime.Gosched()
		sys.YieldThread()
		j.mu.Lock()
	}
}
