package replication

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/removal"
	"github.com/trunkline-mq/trunkline/server/internal/peer"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

// The removals of a stream take no offsets, so they travel beside the log. The leader answers a fetch with replyRemovals
// until the follower has stored them. So a follower that lacks some neither gets nor acknowledges later records.
// A follower that is neither in sync nor joining may lack the newest removals, because it might never catch up with them.

// removalsRequest is the body of peer.KindRemovals, as JSON. The answer is the result of removal.Store.Export. A single
// byte means that the broker does not lead in this epoch.
type removalsRequest struct {
	catalog.PartID
	Incarnation int64            `json:"incarnation"`
	Epoch       record.Epoch     `json:"epoch"`
	Stored      removal.Position `json:"stored"`
}

// followerRemovals has the deletions that each follower has stored. Guarded by driver.mu.
type followerRemovals struct {
	byBroker   map[int32]removalsRequest
	goals      map[int32]removal.Position // see driver.removalsGoal
	starts     map[int32]followerStart
	startMin   record.Offset // a follower with a lower start cannot join the in-sync set
	nextLeader nextLeader
	changed    chan struct{} // closed at the next change; nil: no caller waits
}

func (r *followerRemovals) wake() {
	if r.changed != nil {
		close(r.changed)
		r.changed = nil
	}
}

// hasRemovals reports whether a follower has stored the removals up to a position.
func (d *driver) hasRemovals(by replica.Incarnation, epoch record.Epoch, want removal.Position) bool {
	if want == (removal.Position{}) {
		return true
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	r := d.removals.byBroker[by.Broker]
	return r.Epoch == epoch && (r.Incarnation == by.Number || by.Number == 0) && r.Stored.Includes(want)
}

func (d *driver) storedRemovals() removal.Position {
	return d.part.served.Removals().Stored().Position()
}

// removalsGoal returns the removals that a follower needs for its next fetch. These are all removals if the leader waits for
// that follower, and otherwise those that existed when the follower first asked.
func (d *driver) removalsGoal(broker int32) removal.Position {
	all := d.storedRemovals()
	if _, awaited, _ := d.awaited(); slices.Contains(awaited, broker) {
		return all
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	goal, isSet := d.removals.goals[broker]
	if !isSet || goal.Run != all.Run {
		goal = all
		d.removals.goals[broker] = goal
	}
	return goal
}

// admitFetch reports whether a follower has the removals that its fetch needs.
func (d *driver) admitFetch(by replica.Incarnation, epoch record.Epoch) bool {
	if d.hasRemovals(by, epoch, d.storedRemovals()) {
		return true
	}
	if !d.hasRemovals(by, epoch, d.removalsGoal(by.Broker)) {
		return false
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.removals.goals, by.Broker)
	return true
}

// awaited returns the epoch of the leader, its rivals, and the followers that can become rivals only if deletions wait for them.
func (d *driver) awaited() (epoch record.Epoch, brokers []int32, err error) {
	epoch, brokers, err = d.rivals()
	d.replica.Inspect(func(r *replica.Replica) { brokers = append(brokers, r.Joining(time.Now())...) })
	return epoch, brokers, err
}

func (m *Manager) serveRemovals(r *peer.Request) {
	var q removalsRequest
	if err := json.Unmarshal(r.Body, &q); err != nil {
		r.Reject(err)
		return
	}
	d := m.driver(q.PartID)
	if d == nil || !d.leads() || d.part.assignment.Load().Epoch != q.Epoch {
		r.Answer([]byte{0})
		return
	}
	d.mu.Lock()
	if d.removals.byBroker == nil {
		d.removals.byBroker = make(map[int32]removalsRequest)
	}
	d.removals.byBroker[r.From.Broker] = q
	d.removals.wake()
	d.mu.Unlock()
	if q.Stored.Includes(d.storedRemovals()) || q.Stored.Includes(d.removalsGoal(r.From.Broker)) {
		r.Answer()
	} else if !d.spawn(func() { r.Answer(d.part.served.Removals().Stored().Export(q.Stored)) }) {
		r.Answer([]byte{0})
	}
}

// fetchRemovals stores the leader's removals, and reports that.
func (d *driver) fetchRemovals() error {
	ctx, cancel := context.WithTimeout(d.ctx, pluginTime)
	defer cancel()
	for store := d.part.served.Removals().Stored(); ; {
		question, _ := json.Marshal(removalsRequest{d.part.id, d.self.Number, d.following.fetch.Epoch, store.Position()}) // cannot fail
		answer, err := d.following.link.Call(ctx, peer.KindRemovals, question)
		size := len(answer.Body)
		switch {
		case err != nil || size == 0:
		case size == 1:
			err = replica.ErrOtherEpoch
		default:
			err = d.part.served.Removals().Save(answer.Body)
		}
		if answer.Free(); err != nil {
			return fmt.Errorf("fetch the removed messages: %w", err)
		} else if size == 0 {
			return nil
		}
	}
}

// rivalsPause is the time after which awaitRivals looks whether a silent follower has left the in-sync set.
const rivalsPause = 20 * time.Millisecond

var errRemovalsUnconfirmed = errors.New("its followers have not confirmed the removed messages")

// AwaitRemovals implements commitlog.Driver.
func (d *driver) AwaitRemovals(ctx context.Context) error {
	want := d.storedRemovals()
	return d.awaitRivals(ctx, func(rival replica.Incarnation, epoch record.Epoch) bool {
		if now := d.storedRemovals(); now.Run != want.Run {
			want = now
		}
		return d.hasRemovals(rival, epoch, want)
	})
}

// awaitRivals waits until every replica that can become the leader has stored a deletion. It also waits for a joining
// follower, which needs all deletions to join.
func (d *driver) awaitRivals(ctx context.Context, has func(replica.Incarnation, record.Epoch) bool) error {
	for d.part.active.Load() == d {
		d.mu.Lock()
		if d.removals.changed == nil {
			d.removals.changed = make(chan struct{})
		}
		changed := d.removals.changed
		d.mu.Unlock()
		epoch, rivals, err := d.awaited()
		if err != nil {
			return err
		}
		if !slices.ContainsFunc(rivals, func(broker int32) bool { return !has(replica.Incarnation{Broker: broker}, epoch) }) {
			return nil
		}
		select {
		case <-changed:
		case <-time.After(rivalsPause):
		case <-ctx.Done():
			return errRemovalsUnconfirmed
		}
	}
	return commitlog.ErrNotLeader
}

// checkRemovals withdraws a replica whose removals are lost. It gets those of the leader.
func (p *part) checkRemovals() error {
	cause := p.served.Removals().Check(p.local.log)
	if cause == nil {
		return nil
	}
	if err := p.withdraw(p.local.log.End(), false); errors.Is(err, errLastInSync) {
		return cause
	} else if err != nil {
		return err
	}
	p.log.Warn("replica fetches the list of removed messages again", "reason", cause)
	return p.served.Removals().Stored().Delete()
}
