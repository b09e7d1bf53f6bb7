package replication

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/internal/system/wake"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

// part is a replicated partition. The broker may have a replica of it, or only forward its requests.
type part struct {
	m      *Manager
	id     catalog.PartID
	served *commitlog.Partition
	log    *slog.Logger
	wake   wake.Signal // wakes the goroutine of run

	topic      atomic.Pointer[Topic]
	assignment atomic.Pointer[assignment] // changed with assigning held
	assigning  sync.Mutex
	active     atomic.Pointer[driver] // nil: there is no usable replica here
	committed  atomic.Int64           // the high watermark of the replica, for the checkpoint
	failing    atomic.Pointer[error]  // why the log could not be used at the last attempt, or nil
	resigning  atomic.Bool            // a resignation is being written
	local      local
	rest       rest
	runs       bool // run was started; guarded by assigning

	ctx    context.Context // ends when the part is stopped
	cancel context.CancelFunc
	// work is for calls of the storage plugin. It ends later than ctx, because a cancelled call ends the plugin.
	work     context.Context
	stopWork context.CancelFunc
	tasks    sync.WaitGroup
}

// assignment is an assignment in the forms of the state machine and of the metadata store.
type assignment struct {
	replica.Assignment
	stored catalog.Assignment
}

func newPart(m *Manager, t *Topic, served *commitlog.Partition, a catalog.Assignment) *part {
	p := &part{
		m: m, id: catalog.PartID{TopicID: t.ID, Partition: int(served.Name.ID)}, served: served, wake: make(wake.Signal, 1),
		log: m.log.With("partition", served.Address()),
	}
	p.ctx, p.cancel = context.WithCancel(m.ctx)
	p.work, p.stopWork = context.WithCancel(context.Background())
	p.topic.Store(t)
	p.local.epoch = -1
	p.local.restarts = make(chan restartRequest)
	p.committed.Store(int64(m.checkpoint.loadedOf(served.Name)))
	if own := served.Replicate(func() commitlog.Remote { return m.opt.Remote(served.Name) }, m.isLeased); own != nil {
		p.local.log, _ = own.(commitlog.ReplicaLog) // the settings permit replicas only for such logs
		p.committed.Store(int64(served.HighWatermark()))
	}
	p.assignLocked(a)
	entry, inSync := p.assignment.Load().Entry(m.opt.Broker)
	p.local.unverified = inSync && entry.Number < m.opt.Incarnation && !m.checkpoint.wasClean
	p.local.lost = p.local.unverified && t.isLazy()
	return p
}

// reassign applies the newest assignment. A partition gets its goroutine when this broker first has a copy of it.
func (p *part) reassign() {
	p.assigning.Lock()
	defer p.assigning.Unlock()
	if a, _ := p.m.assignments.get(p.id); a.Version > p.assignment.Load().stored.Version {
		p.assignLocked(a)
	}
	if !p.runs && p.ctx.Err() == nil && (p.hasReplica() || p.isRemoved()) {
		p.runs = true
		p.tasks.Go(p.run)
	}
}

// leaderGrace is how long a former leader that still runs may take to return the requests that it has.
const leaderGrace = 3 * time.Second

// assignLocked redirects requests at once. The replica follows in its own goroutine, which may wait for a disk.
func (p *part) assignLocked(a catalog.Assignment) {
	before := p.assignment.Load()
	if before != nil {
		if end, isCut := a.Truncations().EndAfter(before.Unclean); isCut {
			p.served.Fell(end)
		}
	}
	if before == nil || before.Epoch != a.Epoch {
		l := commitlog.Leader{Broker: a.Leader, Epoch: a.Epoch, Here: a.Leader == p.m.opt.Broker, Grace: leaderGrace}
		if before != nil && !p.m.lives(before.Leader) {
			l.Grace = leaderGrace / 10
		}
		p.served.SetLeader(l)
	}
	p.assignment.Store(&assignment{a.State(), a})
	p.wake.Raise()
	p.endRest()
}

// change returns the change from a to next. It is made only if this broker and the others have not registered again.
func (p *part) change(a *assignment, next replica.Assignment, others ...replica.Incarnation) catalog.PartChange {
	return catalog.PartChange{ID: p.id, Next: a.stored.WithState(next), Current: append(others, p.m.self())}
}

// withoutDead completes a change that may remove dead followers. franz-go leaves such a follower only for a new epoch, or
// after half an hour. A follower that merely lags still answers its clients, so its removal needs no epoch.
func (m *Manager) withoutDead(before *assignment, next replica.Assignment) replica.Assignment {
	if !m.opt.FollowerFetch {
		return next
	}
	return next.WithEpochAfterLoss(before.Assignment)
}

func (p *part) settings() replica.Settings {
	return replica.Settings{MinInSync: p.topic.Load().MinInSync, LagMax: p.m.opt.LagMax}
}

// alter applies the settings of the topic. A replica that is being attached applies them itself.
func (p *part) alter(t *Topic) error {
	p.topic.Store(t)
	if d := p.active.Load(); d != nil {
		return d.applySettings()
	}
	return nil
}

func (p *part) hasReplica() bool {
	return slices.Contains(p.assignment.Load().Replicas, p.m.opt.Broker)
}

// reopenPauses precede the next attempt to use a log.
var reopenPauses = backoff.Backoff{Min: 100 * time.Millisecond, Max: 10 * time.Second, Jitter: 0.2}

// run keeps the replica of this broker in use until the part is stopped.
func (p *part) run() {
	failures, reported := 0, ""
	for p.ctx.Err() == nil {
		var d *driver
		var err error
		switch registered := p.m.self() != (replica.Incarnation{}); {
		case registered && p.isRemoved():
			err = p.deleteCopy()
		case registered && p.hasReplica():
			d, err = p.attach()
		default:
			p.wake.Wait(p.ctx, time.After(time.Hour))
		}
		if d != nil {
			p.failing.Store(nil)
			begin := time.Now()
			if err = d.run(); time.Since(begin) > reopenPauses.Max {
				failures, reported = 0, ""
			}
			p.detach(d)
		}
		if err == nil || p.ctx.Err() != nil {
			continue
		}
		if p.failing.Store(&err); err.Error() != reported {
			reported = err.Error()
			p.log.Error("replica is offline; will retry", "err", err)
		}
		p.endRest()
		p.resign(false)
		failures++
		_ = reopenPauses.Wait(p.ctx, failures)
	}
}

// stopTime is how long a part that is stopped waits for the storage plugin.
const stopTime = 2 * time.Second

// stopAll stops parts and closes their logs. It reports whether all logs have the records that their in-sync entries
// stand for, on disk.
func stopAll(parts []*part) (intact bool) {
	var stops sync.WaitGroup
	var doubtful atomic.Bool
	for _, p := range parts {
		stops.Go(func() {
			p.assigning.Lock()
			p.cancel()
			p.assigning.Unlock()
			defer p.stopWork()
			defer time.AfterFunc(stopTime, p.stopWork).Stop()
			p.tasks.Wait()
			if err := p.closeLog(); p.local.unverified || p.local.lost || err != nil && p.topic.Load().isLazy() {
				doubtful.Store(true)
			}
		})
	}
	stops.Wait()
	return !doubtful.Load()
}
