package replication

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

// local is the log of this broker. Only part.run and the holder of driver.turn use it, except that others read lostStart and isGone, and send restarts.
type local struct {
	log   commitlog.ReplicaLog // nil: it is not open
	end   record.Offset        // of the records that the last driver has reported as written
	epoch record.Epoch         // the highest that a driver has seen; -1: there was no driver
	lost  bool                 // records may be missing, and the in-sync entry is not withdrawn yet

	unverified bool         // it was recovered after a crash, and not compared with another replica since
	lostStart  atomic.Bool  // its first segments are missing, and are fetched when there is a leader
	compared   record.Epoch // the last epoch in which its start was compared with that of a leader
	refetch    bool         // the log must be emptied and fetched again

	isGone atomic.Bool // it is missing or quarantined, and no empty log has replaced it
	hasLed atomic.Bool // the last driver was the leader

	restarts chan restartRequest
}

// openWait is how long an attempt waits for the plugin and for a descriptor.
const openWait = 5 * time.Second

// attach opens and checks the log, and makes it the replica of this broker.
func (p *part) attach() (*driver, error) {
	if err := p.ensureOpen(); err != nil {
		return nil, err
	}
	l := &p.local
	if l.refetch {
		l.refetch = false
		if err := p.withdraw(0, false); err != nil {
			return nil, err
		}
		if err := l.log.Restart(p.work, 0); err != nil {
			return nil, err
		}
		l.lostStart.Store(false)
		l.compared = l.epoch
	}
	if end := l.log.End(); l.lost || end < max(l.end, record.Offset(p.committed.Load())) {
		l.lost = true
		if err := p.withdraw(end, true); err != nil {
			return nil, err
		}
	}
	if l.lostStart.Load() {
		// The last replica in sync goes on without them, as a single one does.
		if err := p.withdraw(l.log.End(), false); errors.Is(err, errLastInSync) {
			l.lostStart.Store(false)
			p.log.Error("the first segments of the last replica in sync are missing", "log_start", int64(l.log.LogStart()))
		} else if err != nil {
			return nil, err
		}
	}
	if err := p.checkRemovals(); err != nil {
		return nil, err
	}
	s, a := p.m.session.Load(), p.assignment.Load()
	if epochs, _ := l.log.Epochs(p.work); len(epochs) > 0 && epochs[len(epochs)-1].Epoch > a.Epoch { // Attach reports the error
		return nil, fmt.Errorf("the log has records of leader epoch %d, and the metadata ends with epoch %d: it is older than the log; start all "+
			"brokers with an empty metadata store and --recover-metadata", epochs[len(epochs)-1].Epoch, a.Epoch)
	}
	if a.Leader == s.self {
		if err := p.matchBucket(a, func(start record.Offset) error { return l.log.Restart(p.work, start) }); err != nil {
			return nil, err
		}
	}
	d := newDriver(p, s.self, a)
	var err error
	d.replica, err = p.served.Attach(p.work, commitlog.Attachment{
		Log: l.log, Driver: d, Self: s.self, Settings: p.settings(), Assignment: a.Assignment, Lease: s.lease,
		HighWatermark: record.Offset(p.committed.Load()), Epoch: l.epoch,
	})
	if err != nil {
		return nil, err
	}
	p.active.Store(d)
	d.reportElection(a)
	p.endRest()
	return d, nil
}

// detach ends the use of the log, which stays open.
func (p *part) detach(d *driver) {
	p.active.Store(nil)
	p.rest.backsOffUntil.Store(nil)
	d.close()
	d.replica.Inspect(func(m *replica.Replica) {
		p.local.end, p.local.epoch = m.Synced(), m.Epoch()
		p.committed.Store(int64(m.HighWatermark()))
	})
}

// isUnusable reports whether a log cannot be opened again without an operator.
func isUnusable(err error) bool {
	return errors.Is(err, storage.ErrDataMissing) || errors.Is(err, storage.ErrQuarantined)
}

// ensureOpen opens the log. It replaces a missing or quarantined one by an empty log, if another replica has the
// records.
func (p *part) ensureOpen() error {
	if l := p.local.log; l != nil {
		down := l.Stats().Down
		if !isUnusable(down) && !errors.Is(down, logdir.ErrLostRecords) && !errors.Is(down, storage.ErrHeldMismatch) {
			return down // the log retries by itself
		}
		_ = p.closeLog() // the next call recovers it
	}
	cause := p.openLog(false)
	p.local.isGone.Store(isUnusable(cause))
	if !isUnusable(cause) {
		return cause
	}
	// A takeover accepts the loss of the last copy. The unclean election that follows needs an open log.
	acceptsLoss := p.served.Tiering().IsAttached() && errors.Is(cause, storage.ErrDataMissing)
	if err := p.withdraw(0, acceptsLoss); err != nil {
		return fmt.Errorf("%w; %w", cause, err)
	}
	if slices.Contains(p.assignment.Load().Adding, p.m.opt.Broker) {
		if err := p.saveMove(); err != nil {
			return err
		}
		cause = errors.New("it is new")
	}
	p.log.Info("replica begins with an empty log, and will be fetched from the leader", "reason", cause)
	p.local.isGone.Store(false)
	return p.openLog(true)
}

func (p *part) openLog(replace bool) error {
	select {
	case p.m.opening <- struct{}{}:
		defer func() { <-p.m.opening }()
	case <-p.ctx.Done():
		return p.ctx.Err()
	}
	p.m.assignments.awaitCapacity(p.ctx)
	t := p.topic.Load()
	var l commitlog.Log
	l, cut, err := t.OpenLog(p.work, p.served.Name, logdir.OpenOptions{
		Create: replace, Replace: replace, Settings: t.Log, Wait: openWait, Reopened: p.served.Reopened, Changed: p.served.LogChanged,
		CheckTrim: func(ctx context.Context, to record.Offset) error {
			return p.served.Deduplicator().BeforeTrim(ctx, l, to)
		},
	})
	if err != nil {
		return err
	}
	var ok bool
	if p.local.log, ok = l.(commitlog.ReplicaLog); !ok {
		return errors.Join(errors.New("the store of the topic does not support replicas"), l.Close(p.work))
	}
	p.local.lost = p.local.lost || cut != nil && cut.Dirty
	p.local.lostStart.Store(p.local.log.LostStart())
	return nil
}

func (p *part) closeLog() error {
	l := p.local.log
	if l == nil {
		return nil
	}
	p.local.log = nil
	down, err := l.Stats().Down, l.Close(p.work)
	if err != nil {
		p.log.Warn("replica was not closed; it will be recovered", "err", err)
	}
	return errors.Join(down, err)
}

var errLastInSync = errors.New("no other replica is in sync: restore the files, or accept the loss with trunkline cluster elect --unclean")

// withdraw stores in the metadata that the log may lack the records from end on. If no other replica is in sync, it
// does so only with force, because an operator may still restore the files.
func (p *part) withdraw(end record.Offset, force bool) error {
	me := p.m.opt.Broker
	for attempt := 0; ; attempt++ {
		a := p.assignment.Load()
		_, inSync := a.Entry(me)
		if !inSync && a.Epoch > p.local.epoch { // then no leader counts on an earlier fetch either
			break
		}
		next := a.Withdraw(me)
		if inSync && !force && isAbandoned(next) {
			return errLastInSync
		}
		if attempt == 0 {
			p.log.Warn("replica may have lost records, and is not in sync until it has fetched them again", "log_end", int64(end))
		} else if !sleep(p.ctx, storePause) {
			return p.ctx.Err()
		}
		p.m.assignments.commit(p.ctx, p.change(a, next))
	}
	if err := p.lowerCommitted(end); err != nil {
		return err
	}
	p.local.lost, p.local.unverified, p.local.end = false, false, end
	return nil
}

// isAbandoned reports whether all in-sync replicas have withdrawn.
func isAbandoned(a replica.Assignment) bool {
	return !slices.ContainsFunc(a.InSync, func(one replica.Incarnation) bool { return !one.IsWithdrawn() })
}

// lowerCommitted makes the saved high watermark at most end, before other records get the offsets above.
func (p *part) lowerCommitted(end record.Offset) error {
	p.committed.Store(min(p.committed.Load(), int64(end)))
	return p.m.checkpoint.lower(p.served.Name, end, p.m.allParts)
}

// verifyPause is the shortest pause before an elected replica asks the others again.
const verifyPause = 100 * time.Millisecond

// verify reports whether a replica that was elected after a crash may lead. Recovery cannot distinguish damage at the
// end of a log from an interrupted write, and the followers would cut their logs to match. So it waits for min.insync
// replicas, without which nothing is committed anyway. If one of them has more records, that one leads. If this
// log is only known to lack some, it counts as lost.
func (d *driver) verify(a *assignment) bool {
	p := d.part
	logs, _ := p.candidates(d.ctx, a)
	if len(logs) < a.MinInSync(p.settings().MinInSync) {
		if d.following.failures++; d.following.failures == quietFailures {
			p.log.Warn("replica has crashed, and leads when it has compared its log with others", "do", "start their brokers, or lower min.insync")
		}
		return false
	}
	best := afterCrash(a.Assignment, d.describe(), logs)
	if best.Broker == d.self.Broker {
		p.local.lost = lacksCommitted(a.Assignment, best, logs)
		return !p.local.lost
	}
	if best.Epoch == a.Epoch { // otherwise a former leader can still make it truncate
		next := replica.Incarnation{Broker: best.Broker, Number: best.Incarnation}
		_, ready := a.Entry(next.Broker)
		ready = ready || d.prepareNextLeader(next, a.Epoch)
		if !ready {
			return false
		}
		inSync := slices.DeleteFunc(slices.Clone(a.InSync), func(one replica.Incarnation) bool { return one.Broker == next.Broker })
		p.log.Info("this broker hands the partition over", "to", next.Broker, "reason", "that replica has more records")
		p.m.assignments.commit(d.ctx, p.change(a, a.WithInSync(append(inSync, next)).WithLeader(next), next))
	}
	return false
}
