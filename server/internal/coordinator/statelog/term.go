package statelog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// term is the time in which one broker runs the machine. It lies within one leadership of the partition.
//
// It also ends when the replicas do not confirm an entry. The broker may then have been replaced without notice, and
// its state in memory may differ from the log. Retrying the entry was rejected, because such a broker would go on
// serving clients.
type term struct {
	log   *commitlog.Partition
	since record.Epoch // of the leadership
}

// holds reports whether the leadership lasts, and returns a channel that is closed when that may have changed.
func (t *term) holds() (bool, <-chan struct{}) {
	l := t.log.Leadership()
	return l.Leads && l.Since == t.since, l.Changed
}

// ErrNoTerm means that the partition is open, but this broker cannot write it now.
var ErrNoTerm = errors.New("cannot be written")

// Begin begins the term. It returns when all entries of earlier terms are below the high watermark, or will never
// appear.
func (l *Log) Begin() error {
	if !l.opt.InCluster {
		return nil
	}
	p, err := l.partition(l.ctx)
	if err != nil {
		return err
	}
	leadership := p.Leadership()
	if !leadership.Leads {
		return fmt.Errorf("%s %w: %w", p.Name.Topic, ErrNoTerm, commitlog.ErrNotLeader)
	}
	l.term.Store(&term{p, leadership.Since})
	fault := p.Refresh(l.ctx)
	if fault == nil {
		fault = l.Confirm(l.ctx) // an earlier term within the same leadership may have entries in flight
	}
	if fault != nil {
		return fmt.Errorf("%s %w: %w", p.Name.Topic, ErrNoTerm, fault)
	}
	return nil
}

// Serve declares that the machine has its whole state. From now on the log takes snapshots, and failures end the term.
// Call it once.
func (l *Log) Serve() {
	t := l.term.Load()
	if t != nil {
		if holds, _ := t.holds(); !holds { // the state may lack the changes of a later term
			l.cancel(l.opt.ErrMoved)
		}
	}
	close(l.serving)
	if t != nil && l.Runs() {
		l.opt.Logger.Info("this broker runs the "+l.opt.Name, "partition", t.log.Address(), "epoch", int32(t.since))
		l.tasks.Go(func() { l.watchTerm(t) })
	}
}

// Serving returns a channel that Serve closes.
func (l *Log) Serving() <-chan struct{} { return l.serving }

// Runs reports whether Serve was called and the term lasts.
func (l *Log) Runs() bool {
	select {
	case <-l.serving:
		return l.ctx.Err() == nil
	default:
		return false
	}
}

// Context returns a context that ends with the term.
func (l *Log) Context() context.Context { return l.ctx }

// IsReplicated reports whether other brokers can take the machine over.
func (l *Log) IsReplicated() bool {
	t := l.term.Load()
	return t != nil && t.log.IsReplicated()
}

// Confirm returns nil if no other broker ran the machine at the time of the call, and all earlier changes are stored. A
// broker that was paused may have lost the role without notice. So call Confirm before an action that the leader epoch
// does not fence, such as a change of the metadata. It costs one write, if the log has several replicas.
func (l *Log) Confirm(ctx context.Context) *errcode.Error {
	if !l.IsReplicated() {
		return nil
	}
	err := l.Flush(ctx)
	if err == nil {
		return nil
	}
	return errcode.Wrap(errcode.StorageUnavailable, err, "the "+l.opt.Name+" are not available: "+err.What, "try again")
}

// CheckRole works like Confirm for a request that reads the state. While the broker is certainly registered, it
// asks the followers instead of writing an entry. It fails before Serve, and after the term.
func (l *Log) CheckRole(ctx context.Context) *errcode.Error {
	switch t := l.term.Load(); {
	case !l.Runs():
		return cmp.Or(l.Ended(), l.opt.ErrMoved)
	case t == nil || !t.log.IsReplicated():
	case t.log.MayBeBehind():
		return l.Confirm(ctx)
	default:
		fault := t.log.RefreshLeader(ctx)
		if holds, _ := t.holds(); fault != nil || !holds {
			return l.opt.ErrMoved
		}
	}
	return nil
}

// overdueCheck is how often a leader looks for entries that have waited too long.
const overdueCheck = 250 * time.Millisecond

// probeEvery is how often a leader without contact to the metadata store checks that its replicas still follow it.
const probeEvery = time.Second

// watchTerm ends the term when the leadership has ended, or when an entry waits too long for replicas.
func (l *Log) watchTerm(t *term) {
	var probed time.Time
	for {
		holds, changed := t.holds()
		switch {
		case !holds:
			l.endTerm(commitlog.ErrNotLeader)
		case t.log.IsReplicated() && l.isOverdue():
			l.endTerm(l.opt.ErrUnconfirmed)
		case t.log.MayBeBehind() && time.Since(probed) > probeEvery:
			probed = time.Now()
			l.Append("", l.opt.EmptyEntry, func(*errcode.Error) {}) // a failure ends the term
		}
		select {
		case <-changed:
		case <-backoff.NextTick(overdueCheck):
		case <-l.ctx.Done():
			return
		}
	}
}

// noteFailure ends the term after a failed write, unless the cause is the entry or the local disk.
func (l *Log) noteFailure(err *errcode.Error) {
	if err.Code != errcode.TooLarge && err.Code != errcode.StorageFull && l.IsReplicated() {
		l.endTerm(err)
	}
}

// endTerm ends a term that has begun in a cluster, unless the machine is still loading. It does not block.
func (l *Log) endTerm(reason error) {
	if l.Runs() {
		l.cancel(l.opt.ErrMoved)
		l.opt.Logger.Info("this broker stops running the "+l.opt.Name, "partition", l.term.Load().log.Address(), "reason", reason)
	}
}

// Ended returns why the term has ended, or nil.
func (l *Log) Ended() *errcode.Error {
	if l.ctx.Err() == nil {
		return nil
	}
	return errcode.From(context.Cause(l.ctx), errcode.ShuttingDown)
}

// Stopped returns a channel that is closed when the term has ended, and all its entries precede those of a later one.
func (l *Log) Stopped() <-chan struct{} { return l.stopped }
