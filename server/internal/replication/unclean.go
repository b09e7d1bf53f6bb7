package replication

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/replica"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/peer"
)

// Election is the result of an unclean election.
type Election struct {
	Leader int32
	Epoch  record.Epoch
	End    record.Offset // of the new leader's log; records from there on are lost
	// Committed is the highest high watermark that the running replicas and this broker know. The true one may be higher.
	Committed record.Offset
	Lost      []int32 // the brokers that were in sync
}

// ElectUnclean makes the running replica with the longest log the leader of a partition that has none. With dryRun it
// only returns what would happen.
func (m *Manager) ElectUnclean(ctx context.Context, id catalog.PartID, dryRun bool) (Election, *errcode.Error) {
	p := m.part(id)
	if p == nil {
		return Election{}, ErrSingleReplica
	}
	a, name := p.assignment.Load(), p.served.Address()
	if a.HasLeader() {
		return Election{}, errcode.New(errcode.BadArgs, fmt.Sprintf("%s has a leader, broker %d", name, a.Leader.Broker),
			"an unclean election is for partitions without one; a dead leader is removed when its session has ended")
	}
	logs := p.describeAll(ctx, a)
	if len(logs) == 0 {
		return Election{}, errcode.New(errcode.StorageUnavailable, "no replica of "+name+" is available", fmt.Sprintf("start one of the brokers %v", a.Replicas))
	}
	best := longest(logs)
	e := Election{Leader: best.Broker, Epoch: a.Epoch + 1, End: best.End, Committed: p.served.HighWatermark(), Lost: a.stored.InSyncBrokers()}
	for _, l := range logs {
		if _, inSync := a.Entry(l.Broker); inSync {
			return Election{}, errcode.New(errcode.BadArgs, fmt.Sprintf("broker %d has all records of %s, and is about to lead it", l.Broker, name), "no unclean election is needed")
		}
		e.Committed = max(e.Committed, l.HighWatermark)
	}
	if dryRun {
		return e, nil
	}
	return e, p.elect(ctx, a, best)
}

// ErrSingleReplica refuses an election for a partition with one replica.
var ErrSingleReplica = errcode.New(errcode.BadArgs, "the partition has a single replica, so no other can lead it", "start its broker")

// elect makes a replica the leader that is not in sync.
func (p *part) elect(ctx context.Context, a *assignment, winner description) *errcode.Error {
	ctx, cancel := context.WithTimeout(ctx, storeTime)
	defer cancel()
	leader := replica.Incarnation{Broker: winner.Broker, Number: winner.Incarnation}
	c := p.change(a, a.WithUncleanLeader(leader), leader)
	c.Next.UncleanEnd = winner.End
	p.m.assignments.commit(ctx, c)
	if p.assignment.Load().Unclean != c.Next.Unclean {
		return errcode.New(errcode.MetadataUnavailable, "the election for "+p.served.Address()+" was not confirmed", "look with TOPIC INFO, then try again")
	}
	p.log.Warn("unclean election: records beyond the new leader's log are lost", "leader", winner.Broker, "epoch", int(c.Next.Epoch), "log_end", int64(winner.End))
	return nil
}

// description describes an open replica. It is the answer to peer.KindReplica, whose body is a catalog.PartID. Both are
// JSON. An empty answer means that there is no open replica.
type description struct {
	Broker        int32         `json:"broker"`
	Incarnation   int64         `json:"incarnation"`
	LastEpoch     record.Epoch  `json:"last_epoch"`
	End           record.Offset `json:"end"`
	HighWatermark record.Offset `json:"high_watermark"`
}

// longest returns the log with the newest records. An empty log has no epoch, so that only its end counts.
func longest(logs []description) description {
	return slices.MaxFunc(logs, func(a, b description) int {
		if a.LastEpoch < 0 || b.LastEpoch < 0 || a.LastEpoch == b.LastEpoch {
			return cmp.Compare(a.End, b.End)
		}
		return cmp.Compare(a.LastEpoch, b.LastEpoch)
	})
}

func (d *driver) describe() (l description) {
	d.replica.Inspect(func(m *replica.Replica) {
		l = description{d.self.Broker, d.self.Number, m.LastEpoch(), m.Synced(), m.HighWatermark()}
	})
	return l
}

func (m *Manager) serveDescription(r *peer.Request) {
	var id catalog.PartID
	if err := json.Unmarshal(r.Body, &id); err != nil {
		r.Reject(err)
		return
	}
	var text []byte
	if d := m.driver(id); d != nil {
		text, _ = json.Marshal(d.describe()) // numbers: this cannot fail
	}
	r.Answer(text)
}

// describeTime limits the wait for the description of a replica.
const describeTime = 2 * time.Second

// describeAll describes the replicas that are open and can be reached.
func (p *part) describeAll(ctx context.Context, a *assignment) (all []description) {
	question, _ := json.Marshal(p.id) // a text and a number: this cannot fail
	for _, broker := range a.Replicas {
		if d := p.active.Load(); broker == p.m.opt.Broker && d != nil {
			all = append(all, d.describe())
		} else if to := p.m.opt.Link(broker); to != nil {
			short, cancel := context.WithTimeout(ctx, describeTime)
			answer, err := to.Call(short, peer.KindReplica, question)
			cancel()
			var l description
			if err == nil && json.Unmarshal(answer.Body, &l) == nil && l.Broker == broker {
				all = append(all, l)
			}
			answer.Free()
		}
	}
	return slices.DeleteFunc(all, func(l description) bool {
		return !p.m.lives(replica.Incarnation{Broker: l.Broker, Number: l.Incarnation})
	})
}
