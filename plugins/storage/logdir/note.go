package logdir

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/plugins/internal/failpoint"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// entriesMax limits the index entries that a log keeps until the plugin acknowledges them. At the limit the older half
// is dropped. The store can do without them: it only has to scan a little further.
const entriesMax = 1 << 16

// notes are the index entries of one log that no plugin has acknowledged. Guarded by Log.mu.
type notes struct {
	entries []storage.Entry
	sent    int           // entries[:sent] are part of the call in progress
	since   int64         // bytes written since the last entry
	pending bool          // the log has grown since the last note
	sending bool          // a call is in progress
	next    record.Offset // of the last note; while the journal has the later records, another note has no news
}

// indexInterval is Kafka's index.interval.bytes.
const indexInterval = 4096

// due counts the bytes of a new batch and reports whether the batch gets an index entry.
func (n *notes) due(bytes int64) bool {
	n.pending = true
	due := n.since > indexInterval
	if due {
		n.since = 0
	}
	n.since += bytes
	return due
}

func (n *notes) add(e storage.Entry) {
	if len(n.entries) == entriesMax {
		n.entries = append(n.entries[:0], n.entries[entriesMax/2:]...)
		n.sent = max(0, n.sent-entriesMax/2)
	}
	n.entries = append(n.entries, e)
}

// replay schedules all unacknowledged entries to be sent again.
func (n *notes) replay() {
	n.sent = 0
	n.pending = true
	n.next = -1
}

const (
	// noteEvery is the least interval between the notes of a log.
	noteEvery = time.Second
	// notePause separates the steps of a pass over the logs. The store writes three files for each note, so a burst would delay records.
	notePause = 30 * time.Millisecond
	// noteSteps is the number of steps above which a step has several notes. Concurrent notes share their system calls.
	noteSteps = 100
	// noteParallel limits the notes of a step.
	noteParallel = 64
)

// tick is the interval of the periodic work. It is short enough for the shortest useful sync interval.
const tick = 50 * time.Millisecond

// Run maintains the directory until ctx ends. It syncs the logs that have a sync interval. Other goroutines do the work
// that needs the plugin, so that a slow plugin delays no sync. They send notes, ask whether a full disk has space
// again, check files, and retry logs that are offline. A note that fails is sent again later. If a note is lost, recovery gets the
// same data by scanning the log.
func (d *Dir) Run(ctx context.Context) error {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	tasks.Go(func() {
		every(ctx, noteEvery, func(time.Time) { d.noteAll(ctx, d.logs.busy.all()) })
	})
	tasks.Go(func() { every(ctx, noteEvery, d.releaseIdleBlocks) })
	tasks.Go(func() { every(ctx, noteEvery, func(time.Time) { d.checkSpace(ctx) }) })
	tasks.Go(func() { d.retryAll(ctx) })
	tasks.Go(func() { d.journal.run(ctx) })
	tasks.Go(func() { every(ctx, watchEvery, d.probe) })
	tasks.Go(func() { d.watchDisk(ctx) })
	tasks.Go(func() { d.watchFiles(ctx) })
	var timed []*Log // logs with a sync interval; the loop skips all others
	every(ctx, tick, func(now time.Time) {
		if len(timed) == 0 || len(d.logs.changed) > 0 {
			select {
			case <-d.logs.changed:
			case <-ctx.Done():
			}
			timed = slices.DeleteFunc(slices.Clone(d.all()), func(l *Log) bool { return !l.isTimed() })
			now = time.Now()
		}
		for _, l := range timed {
			l.syncIfDue(now, tasks.Go)
		}
	})
	return nil
}

// every calls do once per period, until ctx ends.
func every(ctx context.Context, period time.Duration, do func(now time.Time)) {
	for backoff.AwaitTick(ctx, period) {
		do(time.Now())
	}
}

// all returns a slice that must not be changed.
func (d *Dir) all() []*Log {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.logs.listed == nil {
		d.logs.listed = slices.Collect(d.logs.All())
	}
	return d.logs.listed
}

func (d *Dir) noteAll(ctx context.Context, logs []*Log) {
	d.mu.Lock()
	p := d.plugin
	d.mu.Unlock()
	if p == nil {
		return
	}
	logs = slices.DeleteFunc(logs, func(l *Log) bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		return !l.needsNoteLocked()
	})
	for step := range slices.Chunk(logs, min(1+(len(logs)-1)/noteSteps, noteParallel)) {
		var calls sync.WaitGroup
		for _, l := range step {
			calls.Go(func() { l.sendNotes(ctx, p) })
		}
		calls.Wait()
		if !d.isPlugin(p) || backoff.Sleep(ctx, notePause) != nil {
			return
		}
	}
}

func (l *Log) needsNoteLocked() bool {
	awaitsCheckpoint := l.notes.next == l.durable.synced.next && l.durable.journal.next > l.durable.synced.next
	hasLease := l.state == stateAttached || l.use.keepsLease
	return hasLease && l.notes.pending && !l.notes.sending && !awaitsCheckpoint
}

// sendNotes sends a log's durable end and its new index entries to p.
func (l *Log) sendNotes(ctx context.Context, p *Plugin) {
	l.mu.Lock()
	if !l.needsNoteLocked() {
		l.mu.Unlock()
		return
	}
	n := storage.Note{
		Partition: l.part, Instance: l.dir.instance, Lease: l.lease, Position: l.durable.synced.position, Next: l.durable.synced.next,
		Age: l.activeLocked().ageForStore(),
	}
	for _, e := range l.notes.entries {
		if e.Last < n.Next {
			n.Entries = append(n.Entries, e)
		}
	}
	l.notes.sent = len(n.Entries)
	l.notes.pending = l.durable.synced.next < l.confirmed
	l.notes.sending = true
	l.notes.next = n.Next
	l.mu.Unlock()
	failpoint.Hit("core.note.sending")
	err := p.Store.Note(ctx, n)
	failpoint.Hit("core.note.answered")
	l.mu.Lock()
	defer l.mu.Unlock()
	l.notes.sending = false
	if errors.Is(err, storage.ErrFull) {
		l.dir.setFull(err)
		err = nil
	}
	if err != nil {
		l.notes.replay()
		l.dir.log.Debug("plugin did not accept a note; it is sent again", "partition", l.part.Address(), "err", err)
		return
	}
	if n.Lease == l.lease {
		l.notes.entries = append(l.notes.entries[:0], l.notes.entries[l.notes.sent:]...)
	}
	l.notes.sent = 0
}
