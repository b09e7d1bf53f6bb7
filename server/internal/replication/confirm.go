package replication

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/peer"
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
	answers, stored := make(chan rivalAnswer, len(rivals)), make(chan bool, 1)
	for _, broker := range rivals {
		forget := d.part.askEpoch(broker, epoch, answers)
		defer forget()
	}
	askStore := sync.OnceFunc(func() { calls.Go(func() { stored <- d.isStoredLeader(ctx, epoch) }) })
	late := time.After(rivalTime)
	for missing, rivalFailed, storeFailed := len(rivals), false, false; !rivalFailed || !storeFailed; {
		select {
		case <-late:
			askStore()
		case <-ctx.Done():
			return errUnconfirmed
		case a := <-answers:
			if a.isOld {
				calls.Go(func() {
					l, err := d.part.describeAt(ctx, a.broker)
					answers <- rivalAnswer{hasEpoch: err == nil && l.Epoch == epoch}
				})
			} else if !a.hasEpoch {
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

// The body of peer.KindEpoch is a topic id and a partition in four bytes. The answer is an epoch in four bytes, which is
// noEpoch without an open replica.

const noEpoch record.Epoch = -1

// rivalAnswer says whether a rival has the leader's epoch.
type rivalAnswer struct {
	broker   int32
	hasEpoch bool
	isOld    bool // release 0.7.0 does not know peer.KindEpoch
}

// askEpoch sends one answer to a channel that has room for it, at the latest when forget is called.
func (p *part) askEpoch(broker int32, epoch record.Epoch, answers chan<- rivalAnswer) (forget func()) {
	to := p.m.opt.Link(broker)
	if to == nil {
		answers <- rivalAnswer{}
		return func() {}
	}
	id := to.Start(peer.KindEpoch, func(m peer.Message, err error) {
		defer m.Free()
		switch {
		case err != nil:
			answers <- rivalAnswer{}
		case m.Kind != peer.KindInterim:
			answers <- parseRivalAnswer(broker, epoch, m.Body)
		}
	}, binary.BigEndian.AppendUint32([]byte(p.id.TopicID), uint32(p.id.Partition)))
	return func() { to.Forget(id) }
}

func parseRivalAnswer(broker int32, epoch record.Epoch, body []byte) rivalAnswer {
	return rivalAnswer{broker: broker, hasEpoch: len(body) == 4 && epochAt(body) == epoch, isOld: len(body) == 0}
}

func (m *Manager) serveEpoch(r *peer.Request) {
	if len(r.Body) != topicIDBytes+4 {
		r.Reject(fmt.Errorf("%w: a request for an epoch of %d bytes", errCodec, len(r.Body)))
		return
	}
	id := catalog.PartID{TopicID: string(r.Body[:topicIDBytes]), Partition: int(binary.BigEndian.Uint32(r.Body[topicIDBytes:]))}
	epoch := noEpoch
	if d := m.driver(id); d != nil {
		d.replica.Inspect(func(machine *replica.Replica) { epoch = machine.Epoch() })
	}
	r.Answer(binary.BigEndian.AppendUint32(nil, uint32(epoch)))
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
