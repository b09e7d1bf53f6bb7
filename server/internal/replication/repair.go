package replication

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

const (
	// scrubStep and scrubPause limit the check of closed segments to 20 MiB/s.
	scrubStep  = 1 << 20
	scrubPause = 50 * time.Millisecond
	// scrubRest is the rest after a pass for each of its steps. On average, 1 MiB/s is read.
	scrubRest = time.Second
	// scrubEvery is the shortest rest between two passes.
	scrubEvery = 5 * time.Second
)

// scrub reads the closed segments of all replicas again and again, until ctx ends. No client reads the log of a
// follower, so its damage would otherwise show only after a failover.
func (m *Manager) scrub(ctx context.Context) {
	for read := int64(0); sleep(ctx, max(scrubEvery*time.Duration(m.crowding()), time.Duration(read/scrubStep)*scrubRest)); {
		read = 0
		for _, p := range m.allParts() {
			if d := p.active.Load(); d != nil {
				read += d.scrub()
			}
		}
	}
}

// scrub checks the closed segments, and the active one if a repair has failed. It returns how many bytes it has read.
func (d *driver) scrub() (read int64) {
	end, _ := d.log.SegmentOf(d.log.End())
	if _, damaged := d.part.m.Damage(d.part.id); damaged {
		end = d.log.End()
	}
	end = min(end, record.Offset(d.part.committed.Load()))
	for from, failed := d.log.LogStart(), record.Offset(-1); from < end; from = max(from, d.log.LogStart()) {
		begin, size := from, int64(0)
		err := d.read(from, end, func(b record.Batch) bool {
			from, size = b.NextOffset(), size+int64(len(b))
			return size < scrubStep
		})
		d.mu.Lock()
		d.forgetDamageLocked(begin, from)
		d.mu.Unlock()
		for d.isRepairing() && sleep(d.ctx, scrubPause) {
		}
		if err != nil && from != failed {
			failed = from // read again: it may be repaired by now
		} else if size == 0 {
			_, next := d.log.SegmentOf(from)
			from = max(next, from+1)
		}
		if read += size; !sleep(d.ctx, scrubPause*time.Duration(size)/scrubStep) {
			break
		}
	}
	return read
}

// restoreEvery is the time between two attempts to restore a closed segment whose file is gone.
const restoreEvery = 2 * time.Second

// restoreFiles repairs such segments until ctx ends. It does not wait for the next check, which can be hours away.
func (m *Manager) restoreFiles(ctx context.Context) {
	for sleep(ctx, restoreEvery*time.Duration(m.crowding())) {
		for _, p := range m.allParts() {
			if d := p.active.Load(); d != nil {
				if missing := d.log.MissingFile(); missing != nil {
					d.Damaged(missing)
				}
			}
		}
	}
}

func (d *driver) isRepairing() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.trouble.repairing
}

// resignEvery limits handovers because of the same damage. All replicas may have it.
const resignEvery = 10 * time.Minute

// Damaged implements commitlog.Driver. It starts a repair, also for a follower.
func (d *driver) Damaged(damage *logio.CorruptError) (resigns bool) {
	if d.part.active.Load() != d {
		return false
	}
	leads, canResign := d.leads(), d.hasSuccessor()
	d.mu.Lock()
	defer d.mu.Unlock()
	t := &d.trouble
	if t.repairing || d.closed {
		return canResign
	}
	if leads {
		maps.DeleteFunc(t.resigned, func(_ record.Offset, at time.Time) bool { return time.Since(at) > resignEvery })
		if _, before := t.resigned[damage.Offset]; before || !canResign {
			d.reportLocked(damage, errors.New("no other replica can take over"))
			return false
		}
		t.resigned[damage.Offset] = time.Now()
	}
	t.repairing = true
	d.tasks.Go(func() {
		err := d.repair(damage)
		d.mu.Lock()
		defer d.mu.Unlock()
		if t.repairing = false; err != nil {
			d.reportLocked(damage, err)
			return
		}
		delete(t.resigned, damage.Offset)
		d.forgetDamageLocked(damage.Offset, damage.Offset+1)
		d.part.log.Warn("replica was damaged, and was repaired from the leader; check the disk", "damage", damage)
	})
	return true
}

// damagedMax limits the damaged places that a replica remembers. The next check finds the others again.
const damagedMax = 64

// Damage returns the first offset at which this broker's replica has damage that could not be repaired.
func (m *Manager) Damage(id catalog.PartID) (_ record.Offset, found bool) {
	d := m.driver(id)
	if d == nil {
		return 0, false
	}
	start, end := d.log.LogStart(), d.log.End()
	d.mu.Lock()
	defer d.mu.Unlock()
	t := &d.trouble
	if t.damaged = slices.DeleteFunc(t.damaged, func(at record.Offset) bool { return at < start || at >= end }); len(t.damaged) == 0 {
		return 0, false
	}
	return slices.Min(t.damaged), true
}

// forgetDamageLocked notes that [from, end) is intact.
func (d *driver) forgetDamageLocked(from, end record.Offset) {
	d.trouble.damaged = slices.DeleteFunc(d.trouble.damaged, func(at record.Offset) bool { return from <= at && at < end })
}

// reportLocked notes damage that stays, and logs it at most once a minute.
func (d *driver) reportLocked(damage *logio.CorruptError, why error) {
	if t := &d.trouble; len(t.damaged) < damagedMax && !slices.Contains(t.damaged, damage.Offset) {
		t.damaged = append(t.damaged, damage.Offset)
	}
	if t := &d.trouble; time.Since(t.reported) > time.Minute {
		t.reported = time.Now()
		d.part.log.Error("replica is damaged and not repaired yet; will retry", "damage", damage, "err", why)
	}
}

// repair replaces damaged batches with those of the leader. The replica stays in sync meanwhile, because the others may
// be damaged at other places.
func (d *driver) repair(damage *logio.CorruptError) error {
	if d.leads() {
		d.handOver(d.ctx, handover{reason: "its log is damaged", drain: drainTime, force: true})
	}
	if damage.Offset >= d.describe().HighWatermark {
		return errors.New("the damaged records are not committed, so those of the leader may be others")
	}
	err := d.log.Mend(d.part.work, damage, func(_ context.Context, from record.Offset) (batches []byte, _ error) {
		// A batch can be empty in the bucket and whole on a disk, or the reverse. In place, it would shift all later ones.
		if d.part.served.IsTiered() || d.replica.Progress().Reach > damage.Segment {
			return nil, errBatchesDiffer
		}
		origin, err := d.readLeader(func(l commitlog.Log, end record.Offset) (err error) {
			batches, err = d.readBatches(d.ctx, l, from, end)
			return err
		})
		if err == nil && origin.Reach > from {
			return nil, errBatchesDiffer
		}
		return batches, err
	})
	if errors.Is(err, errBatchesDiffer) { // Mend has restored a missing file, and written only batches that fit
		return d.rewrite(damage)
	}
	return err
}

// readLeader calls read with the log of another broker that leads, and the end of the records that both have committed.
func (d *driver) readLeader(read func(l commitlog.Log, end record.Offset) error) (o commitlog.Origin, _ error) {
	served := d.part.served
	if err := served.Refresh(d.ctx); err != nil {
		return o, err
	}
	a := d.part.assignment.Load()
	if !served.IsRemote() {
		return o, errors.New("no other replica leads")
	}
	before, err := d.part.describeAt(d.ctx, a.Leader.Broker)
	if err == nil {
		err = read(served.Log(), min(served.HighWatermark(), d.describe().HighWatermark))
	}
	if err != nil {
		return o, err
	}
	after, err := d.part.describeAt(d.ctx, a.Leader.Broker)
	if err != nil {
		return o, err
	}
	if after.Epoch != a.Epoch || d.part.assignment.Load().Epoch != a.Epoch {
		return o, replica.ErrOtherEpoch
	}
	return before.Until(after.Origin), nil
}

// readBatches returns the first batches of [from, end), at least one. It fills the gaps of the leader's log.
func (d *driver) readBatches(ctx context.Context, l commitlog.Log, from, end record.Offset) (batches []byte, _ error) {
	r, err := l.Reader(ctx, from)
	if err != nil {
		return nil, err
	}
	defer r.Idle()
	for {
		b, err := r.Next(ctx, end)
		if err != nil && len(batches) == 0 {
			return nil, err
		} else if err != nil {
			break
		}
		add := func(b record.Batch) bool {
			batches = append(batches, b...)
			return len(batches) < repairBytes
		}
		if !d.fillGap(from, b.BaseOffset(), add) || !add(b) {
			break
		}
		from = b.NextOffset()
	}
	return batches, nil
}

// repairBytes is how much a repair reads from the leader at a time.
const repairBytes = 64 << 10
