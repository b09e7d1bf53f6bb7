package logdir

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/internal/failpoint"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// ErrLostRecords means that the files lack records that this core had acknowledged. The partition stays offline.
var ErrLostRecords = errors.New("acknowledged records are missing")

// Settings are the settings of a log that can change while it is open.
type Settings struct {
	SegmentBytes int64         // size at which the log rolls
	SegmentTime  time.Duration // maximum age of a segment; 0: no limit
	Sync         Sync
	Retention    *Retention // nil: the log keeps everything
}

// Bounded returns s with smaller and shorter segments if its retention needs them to delete records in time.
func (s Settings) Bounded() Settings {
	if s.Retention != nil {
		s.SegmentBytes, s.SegmentTime = s.Retention.Segment(s.SegmentBytes, s.SegmentTime)
	}
	return s
}

// OpenOptions configures the opening of a partition.
type OpenOptions struct {
	Create bool // create the partition if it does not exist
	Adopt  bool // with Create: import it from the adopt directory
	// Replace, with Create, starts an empty log if the partition is quarantined or missing. It needs a store with
	// Description.Replicated, and applies only to the first open.
	Replace bool
	// Epoch is the leader epoch of new records. With 0, a store with Description.Replicated opens any log, which
	// continues in its own epoch.
	Epoch record.Epoch
	// Advance durably gives the partition a new leader epoch and returns it. It is called before a recovery that may
	// lose records which a reader has seen. This cannot happen to logs that sync each write group to disk.
	Advance func(ctx context.Context) (record.Epoch, error)
	// Reopened is called, with no lock held, when the log was opened again after a fence or a truncation. Readers may
	// have got errors before, or may have read beyond the new end. May be nil.
	Reopened func()
	// Changed is called under the log's lock when the log goes offline, and when its start or size changes other than by an
	// append. Package stream does not call it. May be nil.
	Changed func()
	// CheckTrim is called like BeforeTrim, and before it. After an error, nothing is deleted. May be nil.
	CheckTrim func(ctx context.Context, to record.Offset) error
	// BeforeTrim is called, with no lock held, before the records below an offset are deleted. May be nil.
	BeforeTrim func(ctx context.Context, to record.Offset)
	// KeepAll reports whether retention is paused. May be nil.
	KeepAll func() bool
	// Wait limits how long the first open waits for a plugin and a descriptor; 0: until its context ends.
	Wait time.Duration
	Settings
}

// mark is a place in the log: an offset and its position in the active segment.
type mark struct {
	next     record.Offset
	position int64
}

// logStart says where a log begins, and why.
type logStart struct {
	offset record.Offset
	lost   bool // the earlier segments are gone without a trim; see storage.Opened.LostStart
}

// state is the state of a log: where its files are, and whether it takes appends. The transitions are:
//
//	opening -> attached                     Dir.Open has the plugin's answer
//	attached -> parked                      the log is idle and another one needs its descriptor
//	parked -> attached                      the log is used again
//	attached, parked -> offline             after a fence, an invalid answer or a refused open; during a truncation
//	offline -> attached                     a retry or Dir.Attach has opened the log
//	attached, parked, offline -> rejected   the plugin does not have the files that the core holds
//	any -> closed                           Log.Close or Dir.Delete
//
// A short pause of appends is not a state; see activeUse.paused.
type state uint8

const (
	// stateOpening: the log has no segments yet.
	stateOpening state = iota
	// stateAttached: the core has the lease and the active file, and the log accepts appends.
	stateAttached
	// stateParked: the core has closed the active file, and opens it again when the log is used. It may have returned the
	// lease; see activeUse.keepsLease. The whole log is durable, and Log.segments still describes its files.
	stateParked
	// stateOffline: the log refuses appends until it is opened again. It keeps its files and its lease if the plugin
	// did not answer. Otherwise it has no segments.
	stateOffline
	// stateRejected: the log refuses appends until the server is restarted. It is not opened again, because the
	// plugin's files do not match the core's. They may be another log without the acknowledged records.
	stateRejected
	// stateClosed: the log was closed or deleted.
	stateClosed
)

// refusalLocked returns nil if the log can accept appends, and otherwise the reason.
func (l *Log) refusalLocked() error {
	switch l.state {
	case stateOffline, stateRejected:
		return l.outage.reason
	case stateClosed:
		return logio.ErrClosed
	}
	return nil
}

// Log is the core's side of one partition's log. Only one goroutine appends. Any number of goroutines may read the
// records that Append has confirmed.
type Log struct {
	dir    *Dir
	part   storage.Partition
	opt    OpenOptions   // immutable
	callMu chan struct{} // a lock whose holder may call the plugin about this partition

	mu             sync.Mutex // never held during I/O
	set            Settings
	epochs         epochState
	retentionLimit func() record.Offset // see LimitRetention; may be nil
	// segments holds all segments in order; the last is active. Invariant: segments[i].next == segments[i+1].base.
	segments []*segment
	start    logStart
	gaps     record.Offset // offset below which batches may be missing; see storage.Opened.GapsBelow
	lease    storage.LeaseEpoch
	file     vfs.File // active segment, open for writing; nil without a lease, and while the log is parked
	// confirmed is the end of the records that readers may see. With SyncBatch these are the synced records, otherwise
	// the written ones.
	// Invariant: start.offset <= confirmed, durable.end() <= confirmed.
	confirmed    record.Offset
	durable      durability
	state        state
	outage       outage // set only while the log is offline or rejected
	use          activeUse
	notes        notes
	preallocated preallocation
}

// Open opens the partition at the current plugin. It returns the log, and a description of the records that recovery
// removed, or nil. It waits for a plugin until ctx ends. If the plugin's process ends during the call, it tries the
// next process.
func (d *Dir) Open(ctx context.Context, part storage.Partition, o OpenOptions) (*Log, *storage.Cut, error) {
	o.Settings = o.Bounded()
	req := storage.OpenRequest{
		Partition: part, Instance: d.instance, Create: o.Create, Adopt: o.Adopt, Epoch: o.Epoch,
		Lazy: o.Sync.Mode != SyncBatch, SegmentBytes: o.SegmentBytes, Ceiling: -1,
		KeepEpoch: o.Epoch == 0, Replace: o.Replace,
	}
	for try := 1; ; try++ {
		l := &Log{dir: d, part: part, opt: o, set: o.Settings, epochs: epochState{current: o.Epoch}, callMu: make(chan struct{}, 1)}
		l.use.idle = sync.NewCond(&l.mu)
		cut, p, err := l.openAt(ctx, req)
		if err == nil {
			return l, cut, nil
		}
		if p == nil || storage.IsAnswer(err) || try == openTries || !d.replaced(ctx, p) {
			return nil, nil, fmt.Errorf("open %s: %w", part, err)
		}
		d.log.Warn("opening of the partition failed; retrying", "partition", part.Address(), "err", err)
	}
}

// openAt opens l at the current plugin and adds l to the directory's logs. It also returns the plugin that it called,
// if any.
func (l *Log) openAt(ctx context.Context, req storage.OpenRequest) (*storage.Cut, *Plugin, error) {
	d := l.dir
	wait := ctx
	if l.opt.Wait > 0 {
		var cancel context.CancelFunc
		wait, cancel = context.WithTimeout(ctx, l.opt.Wait)
		defer cancel()
	}
	p, err := d.waitForPlugin(wait)
	if err != nil {
		return nil, nil, err
	}
	if err := d.mayOpen(l.part, p); err != nil {
		return nil, nil, err
	}
	if err := d.makeRoom(wait); err != nil {
		return nil, nil, err
	}
	release := d.transit()
	defer release()
	failpoint.Hit("core.open.asking")
	answer, err := d.callOpen(ctx, p, req)
	failpoint.Hit("core.open.answered")
	if err != nil {
		d.files.unreserve()
		d.recordFailedOpen(l.part, p, err)
		return nil, p, err
	}
	d.mu.Lock()
	d.logs.add(l) // before install, so that the next Attach includes this log
	d.mu.Unlock()
	if err := l.install(answer, p); err != nil {
		d.mu.Lock()
		d.logs.remove(l)
		d.mu.Unlock()
		d.recordFailedOpen(l.part, p, err)
		return nil, p, err
	}
	return d.journal.replayer.reportIncomplete(req, answer), p, nil
}

// install starts to use a log that the plugin has opened with a new lease. The caller has reserved a descriptor, which
// install uses or returns. If a parked log has not changed, install keeps its segments. Otherwise it replaces them.
//
// If p is not nil and no longer the current plugin, install returns errReplaced. The next plugin does not know this
// lease, because Attach passed on only the leases that the core held at that time.
func (l *Log) install(a storage.Opened, p *Plugin) error {
	file, err := l.acceptLease(a.Lease)
	if err != nil {
		l.dir.files.unreserve()
		return err
	}
	path := pathOf(file)
	name := l.dir.journal.nameOf(l.part, a.Lease.Base, inode{a.Lease.Dev, a.Lease.Ino})
	l.mu.Lock()
	if l.state == stateClosed || p != nil && !l.dir.isPlugin(p) {
		err = errReplaced
		if l.state == stateClosed { // the log was deleted while it was being opened
			err = logio.ErrClosed
		}
		if in := (inode{a.Lease.Dev, a.Lease.Ino}); l.state != stateParked || l.activeLocked().inode != in {
			l.dir.releaseInode(in)
		}
		l.mu.Unlock()
		_ = file.Close()
		l.dir.files.unreserve()
		return err
	}
	l.endSwapLocked(func(s *segment) bool { return s.isAmong(a.Sealed) })
	var old []*segment
	if l.state != stateParked || !l.isAsParkedLocked(a) {
		old = l.replaceLocked(a)
	}
	l.epochs.load(a.Epochs)
	l.activeLocked().path = path
	l.dir.files.pin(l.activeLocked(), file, l)
	l.lease = a.Lease.Epoch
	l.file = file
	l.confirmed = a.Lease.Next
	l.durable = durability{synced: mark{a.Lease.Next, a.Lease.Position}, written: a.Lease.Position, journal: journaling{dir: name}}
	l.notes = notes{}
	l.preallocated = preallocation{}
	l.state = stateAttached
	l.outage = outage{}
	l.mu.Unlock()
	for _, s := range old {
		if s.inode != (inode{a.Lease.Dev, a.Lease.Ino}) {
			l.dir.releaseInode(s.inode)
		}
		l.dir.files.forget(s)
	}
	return nil
}

// isAsParkedLocked reports whether the plugin's answer describes the same segments as when the log was parked.
func (l *Log) isAsParkedLocked(a storage.Opened) bool {
	active := l.activeLocked()
	n := len(l.segments)
	return n == len(a.Sealed)+1 && l.segments[0].base == append(a.Sealed, storage.Segment{Base: a.Lease.Base})[0].Base &&
		active.base == a.Lease.Base && active.size == a.Lease.Position && active.next == a.Lease.Next &&
		active.inode == inode{a.Lease.Dev, a.Lease.Ino} && a.LogStart <= l.start.offset
}

// replaceLocked sets the segments from the answer and returns the old ones.
func (l *Log) replaceLocked(a storage.Opened) (old []*segment) {
	segments := make([]*segment, 0, len(a.Sealed)+1)
	for _, s := range a.Sealed {
		segments = append(segments, &segment{base: s.Base, next: s.Next, size: s.Size, maxTimestamp: s.MaxTimestamp})
	}
	now := time.Now()
	active := &segment{
		base: a.Lease.Base, next: a.Lease.Next, size: a.Lease.Position, maxTimestamp: a.Lease.MaxTimestamp,
		inode: inode{a.Lease.Dev, a.Lease.Ino}, times: times{first: now.Add(-a.Lease.Age)}, written: now,
	}
	old = l.segments
	l.segments = append(segments, active)
	for i, s := range l.segments {
		s.last = now
		if i < len(a.Ages) {
			s.last = now.Add(-a.Ages[i])
		}
	}
	l.start = logStart{offset: a.LogStart, lost: a.LostStart}
	l.gaps = a.GapsBelow
	l.reportChangeLocked()
	return old
}

// acceptLease checks that a received file matches its lease. It opens the file again and returns the new descriptor.
func (l *Log) acceptLease(lease storage.Lease) (vfs.File, error) {
	if lease.File == nil {
		return nil, fmt.Errorf("%w: no descriptor was lent", storage.ErrBadAnswer)
	}
	if err := checkLent(lease.File); err != nil {
		_ = lease.File.Close()
		return nil, err
	}
	file, err := l.dir.fs.Reopen(unwrap(lease.File))
	_ = lease.File.Close() // the new descriptor does not share flags and fsync errors with the plugin's
	if err != nil {
		return nil, fmt.Errorf("reopen the lent segment: %w", err)
	}
	info, err := file.Stat()
	switch {
	case err != nil:
	case !info.Regular:
		err = fmt.Errorf("%w: not a regular file", storage.ErrBadAnswer)
	case info.Size != lease.Position:
		err = fmt.Errorf("%w: size %d, lease position %d", storage.ErrBadAnswer, info.Size, lease.Position)
	case info.Dev != lease.Dev || info.Ino != lease.Ino:
		err = fmt.Errorf("%w: inode %d:%d, lease says %d:%d", storage.ErrBadAnswer, info.Dev, info.Ino, lease.Dev, lease.Ino)
	default:
		err = l.dir.claimInode(inode{info.Dev, info.Ino}, l)
	}
	if err != nil {
		_ = file.Close()
		return nil, err
	}
	if info.Blocks > info.Size+slackBytes && !l.dir.pinned() {
		_ = file.Truncate(info.Size) // free the blocks that a killed core had reserved
	}
	return file, nil
}

// goOffline closes all files. Appends then fail with cause.
func (l *Log) goOffline(cause error) { l.closeFiles(stateOffline, cause) }

// closeFiles closes all files and changes the state. A log that is rejected or closed does not go offline. closeFiles
// first waits for an append in progress. In a fenced directory, the sync of that append fails.
func (l *Log) closeFiles(to state, cause error) {
	l.mu.Lock()
	for {
		l.durable.journal.dir = ""
		for l.use.count > 0 {
			l.use.idle.Wait()
		}
		if !l.dir.journal.mustRetire(l) {
			break
		}
		l.mu.Unlock()
		l.dir.journal.retire(l)
		l.mu.Lock()
	}
	segments := l.segments
	l.file = nil
	l.use.keepsLease = false
	if to == stateClosed || l.state < stateRejected {
		l.state = to
		l.outage.reason = cause
	}
	if l.state == stateOffline {
		l.dir.logs.offline.Store(true)
	}
	l.use.idle.Broadcast()
	l.segments = nil // readers of these segments get ErrMoved; recovery creates new ones
	l.reportChangeLocked()
	l.mu.Unlock()
	for _, s := range segments {
		l.dir.releaseInode(s.inode)
		l.dir.files.forget(s)
	}
}

// closeLocal closes the log without a call to the plugin.
func (l *Log) closeLocal() {
	l.closeFiles(stateClosed, logio.ErrClosed)
	l.dir.mu.Lock()
	l.dir.logs.remove(l)
	if errors.Is(l.dir.calls.failed[l.part].err, ErrLostRecords) {
		delete(l.dir.calls.failed, l.part) // a replica opens the shorter log and fetches the records again
	}
	l.dir.mu.Unlock()
}

// closeRequest returns the request that gives the lease back to the plugin. Its position is negative if there is no
// lease or if the end of the log is not durable.
func (l *Log) closeRequest() storage.CloseRequest {
	l.mu.Lock()
	defer l.mu.Unlock()
	req := storage.CloseRequest{Partition: l.part, Instance: l.dir.instance, Lease: l.lease, Position: -1, Next: l.confirmed}
	if (l.file != nil || l.use.keepsLease) && l.durable.synced.next == l.confirmed {
		req.Position = l.activeLocked().size
		req.Age = l.activeLocked().ageForStore()
	}
	return req
}

// Close syncs the log and returns the lease. If the plugin cannot be reached until ctx ends, the next Open finds the
// end of the log by recovery.
func (l *Log) Close(ctx context.Context) error {
	syncErr := l.Sync()
	l.releaseBlocksIfIdle()
	req := l.closeRequest()
	wasParked := l.parked()
	l.closeLocal()
	if req.Position < 0 {
		return syncErr
	}
	p, err := l.dir.waitForPlugin(ctx)
	if err == nil {
		err = p.Store.Close(ctx, req)
	}
	if wasParked && ctx.Err() != nil { // it is synced, and a broker with many such logs cannot return all leases in time
		return syncErr
	}
	return errors.Join(syncErr, err)
}

// Delete deletes the partition. It is a method of Dir because a partition that was never opened can be deleted too.
func (d *Dir) Delete(ctx context.Context, part storage.Partition) error {
	d.mu.Lock()
	open := slices.Clone(d.logs.Logs[part])
	d.mu.Unlock()
	for _, l := range open {
		l.closeLocal()
	}
	failpoint.Hit("core.delete.dropped")
	if err := d.journal.replayFor(part, toDelete); err != nil {
		return err
	}
	p, err := d.waitForPlugin(ctx)
	if err != nil {
		return err
	}
	if known, ok := d.failedOpenAt(part, p); ok && known.pending { // an open may still be running
		d.kill(p, known.err)
		p, err = d.waitForPlugin(ctx)
		if err != nil {
			return err
		}
	}
	if err := p.Store.Delete(ctx, part); err != nil {
		return fmt.Errorf("delete %s: %w", part, err)
	}
	failpoint.Hit("core.delete.answered")
	d.journal.replayer.forget(part)
	d.calls.kills.Record(part, nil)
	return nil
}

// Durable returns the end of the records that are synced, in a segment or in the journal. Invariant: Durable() <= End().
func (l *Log) Durable() record.Offset {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.durable.end()
}

// End returns the offset that the next record will get.
func (l *Log) End() record.Offset {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.confirmed
}

// Epoch returns the leader epoch of new batches.
func (l *Log) Epoch() record.Epoch {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.epochs.current
}

// FirstSince returns an offset at or shortly before the first record whose timestamp is at least ms. It uses the core's
// own index. For records that were written before this core opened the log, it asks the plugin.
func (l *Log) FirstSince(ctx context.Context, ms int64) record.Offset {
	l.mu.Lock()
	i := slices.IndexFunc(l.segments, func(s *segment) bool { return s.maxTimestamp >= ms })
	if i < 0 {
		defer l.mu.Unlock()
		return l.confirmed
	}
	s := l.segments[i]
	start := l.start.offset
	at, known := s.floorTime(ms)
	l.mu.Unlock()
	if known || ms <= 0 {
		return max(at.offset, s.base, start)
	}
	_, at, err := l.openSince(ctx, ctx, s, storage.LocateRequest{Partition: l.part, Offset: max(s.base, start), Since: ms})
	if err != nil {
		return max(s.base, start) // a reader that starts there finds the record or an error
	}
	l.dir.files.release(s)
	l.mu.Lock()
	defer l.mu.Unlock()
	s.rememberEnd(at.offset, at.position) // saves a call to the plugin when a reader starts there
	return max(at.offset, l.start.offset)
}

// Stats returns the current offsets and size of the log.
func (l *Log) Stats() logio.Stats {
	l.mu.Lock()
	defer l.mu.Unlock()
	return logio.Stats{LogStart: l.start.offset, Confirmed: l.confirmed, Segments: len(l.segments), Bytes: l.bytesLocked(), Down: l.refusalLocked()}
}

// reportChangeLocked calls OpenOptions.Changed.
func (l *Log) reportChangeLocked() {
	if l.opt.Changed != nil {
		l.opt.Changed()
	}
}

// LogStart returns the offset of the first record.
func (l *Log) LogStart() record.Offset {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.start.offset
}

func (l *Log) bytesLocked() (n int64) {
	for _, s := range l.segments {
		n += s.size
	}
	return n
}

// checkLent returns an error for a descriptor that the core cannot write correctly. For example, pwrite ignores its
// position if the file was opened with O_APPEND. A file of a simulated file system has no descriptor and is accepted.
func checkLent(f storage.File) error {
	fd := int(f.Fd())
	if fd < 0 {
		return nil
	}
	flags, err := unix.FcntlInt(uintptr(fd), unix.F_GETFL, 0)
	switch {
	case err != nil:
		return fmt.Errorf("%w: descriptor %d: %w", storage.ErrBadAnswer, fd, err)
	case flags&unix.O_APPEND != 0:
		return fmt.Errorf("%w: the lent descriptor is open for appending", storage.ErrBadAnswer)
	case flags&unix.O_ACCMODE != unix.O_RDWR:
		return fmt.Errorf("%w: the lent descriptor is not open for reading and writing", storage.ErrBadAnswer)
	}
	return nil
}
