package replication

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/iolock"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/removal"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

// driver runs the replica of one incarnation on one open log. It implements commitlog.Driver.
type driver struct {
	part    *part
	self    replica.Incarnation
	log     commitlog.ReplicaLog
	replica *commitlog.Replica

	runState

	leading leading
	appends appendWatch

	altering iolock.Mutex // held while settings are applied

	mu        sync.Mutex
	effects   []replica.Effect    // for run; the state machine waits for the result of each
	parked    map[int32]*fetch    // requests of followers that have all records, by broker
	newcomers map[int32]*newcomer // by broker
	isCarried bool                // a carriedAnswer takes the effects
	closed    bool
	trouble   trouble
	rounds    rounds
	removals  followerRemovals

	ctx    context.Context // ends with close
	cancel context.CancelFunc
	tasks  sync.WaitGroup
}

// runState is the part of a driver that its turn guards, like part.local.
type runState struct {
	turn       iolock.Mutex // run holds it except while it waits, and keeps it after its return
	assignment *assignment  // that the state machine has
	following  following
	carryErr   error // why run must end; see carriedAnswer
}

func newDriver(p *part, self replica.Incarnation, a *assignment) *driver {
	d := &driver{part: p, self: self, log: p.local.log, parked: make(map[int32]*fetch), newcomers: make(map[int32]*newcomer)}
	d.assignment = a
	d.trouble.resigned = make(map[record.Offset]time.Time)
	d.removals.goals = make(map[int32]removal.Position)
	d.removals.starts = make(map[int32]followerStart)
	d.removals.startMin = d.log.LogStart()
	d.ctx, d.cancel = context.WithCancel(p.ctx)
	return d
}

// Queue implements commitlog.Driver.
func (d *driver) Queue(e replica.Effect) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.effects = append(d.effects, e)
	if !d.isCarried {
		d.part.wake.Raise()
	}
}

// spawn runs a task, unless the driver is closed.
func (d *driver) spawn(task func()) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.closed {
		d.tasks.Go(task)
	}
	return !d.closed
}

// step passes on an event that can fail only if the replica is closed, which run notices.
func (d *driver) step(e replica.Event) {
	if _, err := d.replica.Step(e); err != nil {
		d.part.wake.Raise()
	}
}

// run carries out effects and fetches records. It returns an error when the log cannot be used any more, and nil when
// the part is stopped, the replica is removed or the broker has registered again.
func (d *driver) run() error {
	d.turn.Lock()
	err := d.applySettings()
	for err == nil && d.mayContinue() {
		// Effects come before the next assignment, which assumes that the log is as the state machine has it.
		if err = d.catchUp(); err != nil {
			break
		}
		if d.applyAssignment(); d.part.local.lost {
			return errors.New("the log lacks records that another replica has committed")
		}
		err = d.await()
	}
	return err
}

func (d *driver) mayContinue() bool {
	return d.carryErr == nil && d.ctx.Err() == nil && d.part.m.self() == d.self && d.part.hasReplica()
}

// await waits for an event and handles it. It releases the turn while it waits.
func (d *driver) await() error {
	answers, retry := d.following.answer, d.following.retry
	d.turn.Unlock()
	select {
	case a := <-answers:
		d.turn.Lock()
		defer d.part.wake.Clear()                               // the next request raises it, and run looks at everything next
		if d.carryErr == nil && d.following.answer == answers { // otherwise the request was given up meanwhile
			return d.receive(a)
		}
	case <-retry:
		d.turn.Lock()
		d.step(replica.Tick{})
	case r := <-d.part.local.restarts:
		d.turn.Lock()
		r.result <- d.restart(r)
	case <-d.part.wake:
		d.turn.Lock()
	case <-d.ctx.Done():
		d.turn.Lock()
	}
	return d.carryErr
}

// catchUp carries out the queued effects, and checks the log.
func (d *driver) catchUp() error {
	if err := d.doEffects(); err != nil {
		return err
	}
	return d.checkLog()
}

func (d *driver) doEffects() error {
	d.mu.Lock()
	var room [2]replica.Effect
	effects := append(room[:0], d.effects...)
	d.effects = d.effects[:0]
	d.mu.Unlock()
	for _, effect := range effects {
		var err error
		switch e := effect.(type) {
		case replica.Fetch:
			err = d.request(e)
		case replica.Truncate:
			err = d.cut(e.Next)
		case replica.Restart:
			if err = d.fetchTrimmedIDs(e.Start); err == nil {
				err = d.cut(e.Start)
			}
		case replica.ChangeInSync:
			d.changeInSync(e)
		case replica.Resign:
			if d.part.assignment.Load().Epoch == d.assignment.Epoch && !d.part.served.Leadership().Leads {
				d.part.resign(true)
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// checkLog returns an error if the log has failed, or is not what the state machine expects after a recovery.
func (d *driver) checkLog() (err error) {
	d.replica.Inspect(func(m *replica.Replica) {
		switch s := d.log.Stats(); {
		case s.Down != nil:
			err = s.Down
		case m.IsClosed():
			err = replica.ErrClosed
		case s.Confirmed < m.Synced() || s.Confirmed > m.End():
			err = fmt.Errorf("the log ends at %d after its recovery, and not at %d", s.Confirmed, m.Synced())
		default:
			d.part.committed.Store(int64(m.HighWatermark()))
		}
	})
	return err
}

func (d *driver) applyAssignment() {
	before, a := d.assignment, d.part.assignment.Load()
	if a == before {
		return
	}
	if l := &d.part.local; a.Leader == d.self {
		if err := d.matchBucket(a); err != nil {
			d.part.log.Error("replica cannot lead yet; will retry", "err", err)
			d.following.retry = time.After(bucketTime)
			return
		}
		if l.unverified && !d.verify(a) {
			d.backOff(max(verifyPause, d.fetchPauses().Pause(d.following.failures)))
			return
		}
		if err := d.replica.PrepareLead(); err != nil {
			d.part.log.Error("replica cannot lead yet; will retry", "err", err)
			d.following.retry = time.After(reopenPauses.Max)
			return
		}
		if before.Leader != d.self {
			d.requireStart(d.log.LogStart())
		}
		l.unverified = false
		l.lostStart.Store(false)
	}
	if d.assignment = a; a.Epoch != before.Epoch {
		d.following.reset()
		d.part.rest.backsOffUntil.Store(nil)
	}
	d.step(replica.Assigned{Assignment: a.Assignment})
	if a.Target != nil { // the next step may have waited for this leader
		d.part.m.due.move.Raise()
	}
	d.reportElection(a)
	switch {
	case a.Leader != d.self:
	case before.Leader != d.self:
		d.part.log.Info("this broker leads the partition", "epoch", int(a.Epoch), "isr", a.stored.InSyncBrokers())
	case !slices.Equal(a.stored.InSyncBrokers(), before.stored.InSyncBrokers()):
		d.part.log.Info("the in-sync replicas have changed", "from", before.stored.InSyncBrokers(), "to", a.stored.InSyncBrokers())
	}
}

// reportElection calls the function of Manager.OnElection, once for each time that this broker becomes the leader.
func (d *driver) reportElection(a *assignment) {
	p, leads := d.part, a.Leader == d.self
	ledBefore := p.local.hasLed.Swap(leads)
	if elected := p.m.assignments.elected.Load(); elected != nil && leads && !ledBefore && a.Epoch > 0 {
		(*elected)(p.id.TopicID, partition.ID(p.id.Partition))
	}
}

func (d *driver) applySettings() error {
	d.altering.Lock()
	defer d.altering.Unlock()
	d.step(replica.Altered{Settings: d.part.settings()})
	return d.log.Alter(d.part.topic.Load().Log)
}

// changeInSync writes a new in-sync set. If that succeeds, the state machine gets the new assignment.
func (d *driver) changeInSync(e replica.ChangeInSync) {
	p := d.part
	done := func() {
		if p.assignment.Load().Version == e.Version {
			d.step(replica.ChangeRefused{Version: e.Version})
		}
	}
	a := p.assignment.Load()
	unfit := func(one replica.Incarnation) bool { // later removals wait for it, see awaitRivals
		hasDeletions := d.hasRemovals(one, a.Epoch, d.storedRemovals()) && d.hasStart(one.Broker, a.Epoch, d.requiredStart())
		return !p.m.lives(one) || one != d.self && !hasDeletions
	}
	if a.Version != e.Version || !p.m.isLeased() || slices.ContainsFunc(e.Live, unfit) {
		done()
		return
	}
	p.m.assignments.propose(p.change(a, a.WithInSync(e.InSync), e.Live...), done)
}

// close ends the replica. Records that wait for followers get an unknown outcome.
func (d *driver) close() {
	_, _ = d.replica.Step(replica.Closed{}) // fails if it is closed already
	d.mu.Lock()
	d.closed = true
	d.mu.Unlock()
	d.cancel()
	d.following.reset()
	d.answerParked(false)
	d.tasks.Wait()
}
