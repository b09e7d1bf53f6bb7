package replication

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

// rounds are the checks that a leader was not replaced. One runs at a time, and all callers that arrive meanwhile share
// the next. Guarded by driver.mu.
type rounds struct {
	running bool
	next    *round // nil: no caller waits for it
}

type round struct {
	done chan struct{}
	err  error // set before done is closed
}

var errUnconfirmed = errors.New("its leader can reach neither the metadata store nor its followers, and may have been replaced")

// Confirm implements commitlog.Driver. The lease is no proof, because a follower may have been elected early. That holds
// at each level of the cluster, because the follower may have seen the next one first.
func (d *driver) Confirm(ctx context.Context) error {
	if d.part.active.Load() != d { // readers get the driver before Attach has returned its replica
		return commitlog.ErrNotLeader
	}
	if _, rivals, err := d.rivals(); len(rivals) == 0 {
		return err
	}
	d.mu.Lock()
	if d.closed {
		d.mu.Unlock()
		return commitlog.ErrNotLeader
	}
	if d.rounds.next == nil {
		d.rounds.next = &round{done: make(chan struct{})}
	}
	r := d.rounds.next
	if !d.rounds.running {
		d.rounds.running = true
		d.tasks.Go(d.runRounds)
	}
	d.mu.Unlock()
	select {
	case <-r.done:
		return r.err
	case <-ctx.Done():
		return errUnconfirmed
	}
}

// rivals returns the epoch of the leader, and replica.Replica.Rivals.
func (d *driver) rivals() (epoch record.Epoch, brokers []int32, err error) {
	d.replica.Inspect(func(r *replica.Replica) {
		if epoch = r.Epoch(); r.IsLeader() && d.leads() {
			brokers = r.Rivals()
		} else {
			err = commitlog.ErrNotLeader
		}
	})
	return epoch, brokers, err
}

func (d *driver) runRounds() {
	for {
		d.mu.Lock()
		r := d.rounds.next
		d.rounds = rounds{running: r != nil}
		d.mu.Unlock()
		if r == nil {
			return
		}
		r.err = d.runRound()
		close(r.done)
	}
}

// rivalTime is how long a round waits for the followers before it also asks the metadata store.
const rivalTime = 100 * time.Millisecond

// runRound returns nil if all rivals have the leader's epoch, or if the metadata store has. So reads continue while
// followers are down, and also while the store is.
func (d *driver) runRound() error {
	epoch, rivals, err := d.rivals()
	if len(rivals) == 0 {
		return err
	}
	var calls sync.WaitGroup
	defer calls.Wait()
	ctx, cancel := context.WithTimeout(d.ctx, describeTime)
	defer cancel()
	answers, stored := make(chan bool, len(rivals)), make(chan bool, 1)
	for _, broker := range rivals {
		calls.Go(func() {
			l, err := d.part.describeAt(ctx, broker)
			answers <- err == nil && l.Epoch == epoch
		})
	}
	askStore := sync.OnceFunc(func() { calls.Go(func() { stored <- d.isStoredLeader(ctx, epoch) }) })
	late := time.After(rivalTime)
	for missing, rivalFailed, storeFailed := len(rivals), false, false; !rivalFailed || !storeFailed; {
		select {
		case <-late:
			askStore()
		case same := <-answers:
			if !same {
				rivalFailed = true
				askStore()
			} else if missing--; missing == 0 {
				return nil
			}
		case same := <-stored:
			if same {
				return nil
			}
			storeFailed = true
		}
	}
	return errUnconfirmed
}

// isStoredLeader reports whether the metadata store still has an epoch of this leader.
func (d *driver) isStoredLeader(ctx context.Context, epoch record.Epoch) bool {
	m, a := d.part.m, d.part.assignment.Load()
	if a.Epoch != epoch || !m.isLeased() {
		return false
	}
	store, err := m.opt.Store(ctx)
	return err == nil && catalog.CheckPart(ctx, store, d.part.id, a.stored.Version) == nil
}
