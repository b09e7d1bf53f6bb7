package commitlog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/dedup"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

// Replica connects the log of this broker with the state machine of package replica. It carries out the effects on the
// log and on publishers, and passes the others to its Driver. It is safe for concurrent use.
type Replica struct {
	part    *Partition
	log     Log
	files   ReplicaLog       // the same log; nil: there are no other replicas
	driver  Driver           // nil like files
	machine *replica.Replica // guarded by inFlight.mu
	written func()           // for logio.WriteGroup
	created time.Time
}

// now is time.Now for measuring durations. It reads one clock and not two.
func (r *Replica) now() time.Time { return r.created.Add(time.Since(r.created)) }

// Driver does the work of a Replica that needs other brokers or the metadata store. Only the methods with a
// context may block.
type Driver interface {
	Deletions
	// Queue gets the effects Fetch, Truncate, Restart, ChangeInSync and Resign. It must not call the Replica.
	Queue(e replica.Effect)
	// Wake requests a tick, as at the end of a replica.Rest, and returns the lease. It must not call the Replica.
	Wake() (lease time.Time)
	// Written reports that the leader has new records or removals for its followers.
	Written()
	// Failed reports that the log has refused an append of the leader.
	Failed(err error)
	// Damaged reports damage in the leader's log. It returns whether the leader will resign.
	Damaged(damage *logio.CorruptError) bool
	// Confirm returns nil if no other leader has committed records before the call. It may wait for other brokers.
	Confirm(ctx context.Context) error
	// Restart calls Replica.Restart for the leader.
	Restart(ctx context.Context, end, start record.Offset) error
}

// Deletions has the methods of a Driver that make deletions outlast the leader.
type Deletions interface {
	// AwaitRemovals returns nil when every replica that can become the leader has the stored removals of this one.
	AwaitRemovals(ctx context.Context) error
	// AwaitStart does the same for a start of the log.
	AwaitStart(ctx context.Context, start record.Offset) error
	// CopiedBySlow returns the result of replica.Replica.CopiedBySlow.
	CopiedBySlow() (below record.Offset, isUrgent bool)
}

// soleReplica returns a leader without followers. The store has stored the log's epoch.
func (p *Partition) soleReplica(l Log) *Replica {
	self := replica.Incarnation{Broker: 1, Number: 1}
	next := l.End()
	epoch := l.Epoch()
	m := replica.New(self, replica.Settings{MinInSync: 1}, replica.Log{Next: next, HighWatermark: next, Epoch: epoch - 1})
	alone := replica.Assignment{Version: 1, Epoch: epoch, Leader: self, Replicas: []int32{self.Broker}, InSync: []replica.Incarnation{self}}
	for _, e := range []replica.Event{replica.Assigned{Assignment: alone, Latest: true}, replica.EpochStored{Epoch: epoch}} {
		if _, err := m.Step(time.Now(), e); err != nil {
			panic(fmt.Sprintf("a leader without followers refuses %T: %v", e, err))
		}
	}
	return &Replica{part: p, created: time.Now(), log: l, machine: m}
}

// Attachment describes an open and checked log.
type Attachment struct {
	Log           ReplicaLog
	Driver        Driver
	Self          replica.Incarnation
	Settings      replica.Settings
	Assignment    replica.Assignment // the latest
	Lease         time.Time
	HighWatermark record.Offset // a lower bound
	Epoch         record.Epoch  // the highest that an earlier Replica of this process has seen, or -1
}

// Attach makes a log the replica of this broker. An earlier Replica must have got the event Closed.
func (p *Partition) Attach(ctx context.Context, a Attachment) (*Replica, error) {
	p.writeMu.Lock()
	defer p.writeMu.Unlock()
	p.derived.reset(a.Log) // recovery may have changed the log
	starts, err := a.Log.Epochs(ctx)
	if err != nil {
		return nil, fmt.Errorf("read the leader epochs: %w", err)
	}
	if err := p.cleaning.fit(a.Log, a.Assignment.Leader == a.Self); err != nil {
		return nil, err
	}
	state := replica.Log{Next: a.Log.End(), HighWatermark: max(a.HighWatermark, a.Log.LogStart()), Epoch: a.Epoch}
	for _, s := range starts {
		state.Epochs = append(state.Epochs, replica.EpochStart{Epoch: s.Epoch, Start: s.Start})
		state.Epoch = max(state.Epoch, s.Epoch)
	}
	r := &Replica{part: p, created: time.Now(), log: a.Log, files: a.Log, driver: a.Driver, machine: replica.New(a.Self, a.Settings, state)}
	r.written = r.reportWritten
	a.Log.LimitRetention(func() record.Offset {
		if p.IsRemote() {
			return 0 // a follower deletes only what its leader has deleted
		}
		return p.ReadBound()
	})
	_, _ = r.machine.Step(time.Now(), replica.Lease{Until: a.Lease}) // cannot fail
	p.inFlight.mu.Lock()
	p.inFlight.replica = r
	_, err = r.stepAndUnlock(replica.Assigned{Assignment: a.Assignment, Latest: true})
	return r, err
}

// Step passes an event to the state machine, and carries out its effects. For replica.Requested it returns the answer.
func (r *Replica) Step(e replica.Event) (answer replica.Effect, _ error) {
	r.part.inFlight.mu.Lock()
	return r.stepAndUnlock(e)
}

// stepAndUnlock is Step for a caller that holds inFlight.mu. It releases the lock.
func (r *Replica) stepAndUnlock(e replica.Event) (replica.Effect, error) {
	p := r.part
	hw := p.HighWatermark()
	before := p.route.Load()
	answer, err := r.stepLocked(e)
	if r.driver != nil && p.inFlight.replica == r {
		r.applyRoleLocked()
	}
	moved := hw != p.HighWatermark()
	rerouted := before != p.route.Load()
	p.inFlight.completeLocked()
	p.inFlight.mu.Unlock()
	if rerouted {
		p.queue.refuseFenced()
	}
	if moved || rerouted {
		p.watchers.wake()
	}
	return answer, err
}

func (r *Replica) stepLocked(event replica.Event) (answer replica.Effect, _ error) {
	if _, renews := event.(replica.Lease); !renews {
		r.wakeLocked()
	}
	effects, err := r.machine.Step(r.now(), event)
	var next replica.Event
	for _, effect := range effects {
		switch e := effect.(type) {
		case replica.Append: // the caller has the records
		case replica.StoreEpoch: // the metadata store has the epoch, and append stores it in the log before its first record
			next = replica.EpochStored{Epoch: e.Epoch}
		case replica.MoveHighWatermark:
			if r.machine.IsLeader() {
				r.part.rules.raiseHighWatermark(r.log, e.Next)
			}
		case replica.Answer:
			r.part.inFlight.answerLocked(r.log, e)
		case replica.Abandon:
			r.part.inFlight.abandonLocked()
		case replica.SendRecords, replica.SendDivergence, replica.SendStart:
			answer = e
		default:
			r.driver.Queue(e)
		}
	}
	if next != nil {
		return r.stepLocked(next)
	}
	return answer, err
}

// wakeLocked ends a rest of the state machine.
func (r *Replica) wakeLocked() {
	if r.machine.Rests() {
		_, _ = r.stepLocked(replica.Lease{Until: r.driver.Wake()}) // a resting replica is not closed
	}
}

// applyRoleLocked makes the route follow the state machine.
func (r *Replica) applyRoleLocked() {
	p := r.part
	m := r.machine
	next := *p.route.Load()
	switch {
	case next.role == roleLeading && !m.IsLeader():
		next.role = roleElected
		p.rerouteLocked(next)
	case next.role == roleLeading && next.driver == nil: // it was the only replica
		next.driver = r.driver
		next.handing = false
		p.rerouteLocked(next)
	case next.role == roleElected && m.IsLeader() && m.Epoch() == next.epoch:
		next.role = roleLeading
		next.log = r.log
		next.since = next.epoch
		next.driver = r.driver
		p.route.outage.Store(nil)
		p.rerouteLocked(next)
	}
	if next.role == roleLeading && next.began.IsZero() && m.ServesReaders() {
		p.rules.raiseHighWatermark(r.log, m.HighWatermark())
		next.began = time.Now()
		next.opened = m.HighWatermark()
		p.rerouteLocked(next)
	}
}

// Inspect calls look with the state machine, which look must not change or keep.
func (r *Replica) Inspect(look func(m *replica.Replica)) {
	r.part.inFlight.mu.Lock()
	defer r.part.inFlight.mu.Unlock()
	look(r.machine)
}

// SetHanding makes publishes and reads wait, because the leader is handing over, or ends that.
func (r *Replica) SetHanding(on bool) {
	p := r.part
	p.inFlight.mu.Lock()
	defer p.inFlight.mu.Unlock()
	if next := *p.route.Load(); next.role == roleLeading && next.handing != on {
		next.handing = on
		p.rerouteLocked(next)
	}
}

// IsDrained reports whether the leader writes nothing, and all its records are committed.
func (r *Replica) IsDrained() bool {
	f := &r.part.inFlight
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.firstLocked(groupWriting) == nil && r.machine.HighWatermark() == r.machine.End()
}

// reportWritten lets followers fetch the leader's newest write group while the leader syncs it.
func (r *Replica) reportWritten() {
	r.part.inFlight.mu.Lock()
	_, _ = r.stepAndUnlock(replica.Appended{Next: r.machine.End()}) // a closed replica has abandoned the write group
	r.driver.Written()
}

// reportSynced reports that the leader has stored g as its setting sync requires. It is completed as soon as the in-sync replicas have it too.
func (r *Replica) reportSynced(g *writeGroup) {
	p := r.part
	p.inFlight.mu.Lock()
	if g.state == groupAbandoned {
		g.resolveLocked(Outcome{Err: unconfirmed(p.Address())})
	} else {
		g.state = groupAwaitingCommit
	}
	// These fail only for a closed replica, which has abandoned the write group.
	_, _ = r.stepLocked(replica.Appended{Next: g.next})
	_, _ = r.stepAndUnlock(replica.Synced{Next: g.next})
}

// leadsAtLocked reports whether the state machine leads a log with this end and epoch.
func (r *Replica) leadsAtLocked(end record.Offset, epoch record.Epoch) bool {
	return r.machine.End() == end && r.machine.Epoch() == epoch && r.machine.IsLeader()
}

// Recent calls send with head and the batches from an offset on if they are still in memory, and reports whether they
// are. They end at or below next, which must be written, and are together no larger than one write group.
func (r *Replica) Recent(head []byte, from, next record.Offset, send func(parts [][]byte)) bool {
	var room [inFlightMax]*writeGroup
	held := room[:0]
	size := 0
	f := &r.part.inFlight
	f.mu.Lock()
	for _, g := range f.groups {
		isLocal := g.state == groupWriting || g.state == groupAwaitingCommit
		if !isLocal || g.base != from || g.next <= from || g.next > next {
			continue
		}
		size += len(g.buf) + g.kept
		if size > groupBytesMax && len(held) > 0 {
			break
		}
		g.readers.Add(1)
		held = append(held, g)
		from = g.next
	}
	f.mu.Unlock()
	if len(held) == 0 {
		return false
	}
	parts := append(make([][]byte, 0, 1+len(held)), head)
	for _, g := range held {
		for part := range g.parts {
			parts = append(parts, part)
		}
	}
	send(parts)
	for _, g := range held {
		r.part.queue.reuse(g)
	}
	return true
}

// append writes a write group for a leader or a follower. The caller holds core.writeMu.
func (r *Replica) append(ctx context.Context, g logio.WriteGroup, from dedup.Origin) error {
	if r.files != nil {
		if err := r.files.BeginEpoch(ctx, record.Batch(g.Bytes).Epoch()); err != nil {
			return err
		}
	}
	r.part.txns.beforeAppend(&g)
	begin := r.now()
	err := r.log.Append(ctx, g)
	r.part.isSlow.Store(r.now().Sub(begin) > quickAppend)
	r.part.derived.afterAppend(r.log, &g, from, err)
	return err
}

// appendFailed reports the error of an append to the state machine.
func (r *Replica) appendFailed(err error) {
	if errors.Is(err, logio.ErrUnknown) {
		_, _ = r.Step(replica.Closed{})
	} else {
		_, _ = r.Step(replica.NotAppended{})
	}
}

// Receive appends the leader's answer to the log of a follower. g is empty, or has the batches of the only run. If roll
// is true, they begin a new segment.
func (r *Replica) Receive(ctx context.Context, e replica.Received, g logio.WriteGroup, roll bool) error {
	r.part.writeMu.Lock()
	defer r.part.writeMu.Unlock()
	_, err := r.Step(e)
	if err != nil {
		return err
	}
	if roll {
		err = r.files.Roll(ctx)
	}
	if err == nil && len(g.Bytes) > 0 {
		from := dedup.Replicated
		if g.Next <= e.HighWatermark { // this follower is catching up
			from = dedup.Old
		}
		err = r.append(ctx, g, from)
	}
	if err != nil {
		r.appendFailed(err)
		return err
	}
	r.part.inFlight.mu.Lock()
	_, err = r.stepLocked(replica.Appended{Next: g.Next})
	if r.part.UsesTransactions() {
		_, _, _ = r.part.txns.tracker.Commit(r.machine.HighWatermark()) // only to free memory
	}
	_, syncedErr := r.stepAndUnlock(replica.Synced{Next: g.Next})
	return cmp.Or(err, syncedErr)
}

// Cut makes the log of a follower end at an offset, for the effects Truncate and Restart. After an error, the caller
// closes the Replica.
func (r *Replica) Cut(ctx context.Context, next record.Offset) (err error) {
	r.part.writeMu.Lock()
	defer r.part.writeMu.Unlock()
	if next <= r.log.LogStart() || next > r.log.End() {
		err = r.files.Restart(ctx, next)
	} else {
		err = r.files.CutBack(ctx, next)
	}
	r.part.derived.reset(r.log)
	if end := r.log.End(); err == nil && end != next {
		err = fmt.Errorf("the log was cut at %d, because %d is inside a batch", end, next)
	}
	if err != nil {
		return err
	}
	return r.part.cleaning.fit(r.files, false)
}

// Restart empties a log that has this end, because the bucket has the records below start. Only the Driver may call it.
func (r *Replica) Restart(ctx context.Context, end, start record.Offset) error {
	r.part.writeMu.Lock()
	defer r.part.writeMu.Unlock()
	if err := r.part.segments.restartLocked(ctx, r.files, end, start); err != nil {
		return err
	}
	_, err := r.Step(replica.Restarted{Start: start})
	return err
}
