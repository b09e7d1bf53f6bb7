package replication

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"iter"
	"slices"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/peer"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

// description describes an open replica. It is the answer to peer.KindReplica, whose body is a question. Both are
// JSON. An empty answer means that there is no open replica.
type description struct {
	Broker         int32         `json:"broker"`
	Incarnation    int64         `json:"incarnation"`
	Epoch          record.Epoch  `json:"epoch"` // the highest that it knows
	LastEpoch      record.Epoch  `json:"last_epoch"`
	End            record.Offset `json:"end"`
	HighWatermark  record.Offset `json:"high_watermark"`
	Start          record.Offset `json:"start"`
	LastEpochStart record.Offset `json:"last_epoch_start"`
	PriorEpoch     record.Epoch  `json:"prior_epoch"`  // of the record before LastEpochStart
	IntactStart    bool          `json:"intact_start"` // see local.lostStart
	DiskTrouble    bool          `json:"disk_trouble,omitempty"`
	Unfit          bool          `json:"unfit,omitempty"`       // see Topic.IsUnfit and Options.IsConnected
	TakesStart     bool          `json:"takes_start,omitempty"` // always true; release 0.7.0 needs it to wait for a next leader

	IsGone bool `json:"gone,omitempty"` // see local.isGone; only Broker is set too

	commitlog.Origin
	Cleaned record.Offset `json:"cleaned,omitempty"` // see commitlog.Progress
}

// question asks for the description of a replica.
type question struct {
	catalog.PartID
	KnowsGone bool `json:"knows_gone,omitempty"` // always true; release 0.7.0 reports IsGone only then
}

// errGone is errNotOpen for a replica that has no records to offer, because its log is missing or quarantined.
var errGone = fmt.Errorf("%w, because its log is missing or quarantined", errNotOpen)

// longest returns the first log with the newest records. An empty log has no epoch, so that only its end counts.
func longest(logs []description) description {
	return slices.MaxFunc(logs, func(a, b description) int {
		if a.LastEpoch < 0 || b.LastEpoch < 0 || a.LastEpoch == b.LastEpoch {
			return cmp.Compare(a.End, b.End)
		}
		return cmp.Compare(a.LastEpoch, b.LastEpoch)
	})
}

// continues reports whether l has all records of another log, and more. Then it has the committed records if the other
// one has, even outside the ISR. A higher last epoch would not show that, because it can be that of a failed leader.
func (l description) continues(other description) bool {
	shared := l.LastEpoch // an epoch that l has up to the end of the other log, or further
	if other.End == l.Start {
		shared = other.LastEpoch // the other log has only records that were trimmed
	} else if other.End <= l.LastEpochStart {
		shared = l.PriorEpoch
	}
	return shared == other.LastEpoch && l.LastEpoch >= 0 && l.End > other.End && l.IntactStart
}

// afterCrash returns the log that should lead in place of own, or own. It is the longest in sync, or one that continues
// that log without records which an unclean election has given up.
func afterCrash(a replica.Assignment, own description, logs []description) description {
	inSync := []description{own}
	for _, l := range logs {
		if _, ok := a.Entry(l.Broker); ok {
			inSync = append(inSync, l)
		}
	}
	best := []description{longest(inSync)}
	for _, l := range logs {
		if l.continues(best[0]) && l.LastEpoch >= a.Unclean {
			best = append(best, l)
		}
	}
	return longest(best)
}

// lacksCommitted reports whether another log has committed records beyond the end of own, which no unclean election has
// given up. This shows also if trims have removed the epochs by which logs are compared. A log's start was committed,
// whatever its saved high watermark is. An empty log has no epoch, so it counts in any case.
func lacksCommitted(a replica.Assignment, own description, logs []description) bool {
	return slices.ContainsFunc(logs, func(l description) bool {
		return max(l.HighWatermark, l.Start) > own.End && (a.Unclean == 0 || a.Unclean <= l.LastEpoch || l.LastEpoch < 0)
	})
}

// mostComplete returns the log for an unclean election. It is the longest, with two exceptions. A log is passed over if
// it has lost its first segments and another has more records. It is also passed over if its last epoch is that of a
// failed leader, which has written where another log has committed records.
func mostComplete(a replica.Assignment, logs []description) description {
	lacksStart := func(l, other description) bool {
		return !l.IntactStart && other.Start < l.Start && l.Start <= other.End && other.End-other.Start > l.End-l.Start
	}
	hasFailed := func(l, other description) bool {
		return a.Unclean <= other.LastEpoch && other.LastEpoch < l.LastEpoch && l.LastEpochStart < other.HighWatermark && l.Start < l.LastEpochStart
	}
	for _, worse := range []func(l, other description) bool{lacksStart, hasFailed} {
		all := logs
		logs = slices.DeleteFunc(slices.Clone(all), func(l description) bool {
			return slices.ContainsFunc(all, func(other description) bool { return worse(l, other) })
		})
	}
	return longest(logs)
}

func (d *driver) describe() (l description) {
	d.replica.Inspect(func(m *replica.Replica) {
		l = description{
			Broker: d.self.Broker, Incarnation: d.self.Number, Epoch: m.Epoch(), HighWatermark: m.HighWatermark(),
			Start: d.log.LogStart(), End: m.Synced(), IntactStart: !d.part.local.lostStart.Load(),
			LastEpoch: m.LastEpoch(), LastEpochStart: m.LastEpochStart(), PriorEpoch: m.EpochAt(m.LastEpochStart() - 1),
		}
	})
	l.TakesStart = true
	l.DiskTrouble = d.part.hasDiskTrouble(slowWrite)
	progress := d.replica.Progress()
	l.Origin, l.Cleaned = progress.Origin(), progress.Cleaned
	return l
}

func (m *Manager) serveDescription(r *peer.Request) {
	var q question
	if err := json.Unmarshal(r.Body, &q); err != nil {
		r.Reject(err)
		return
	}
	var text []byte
	if d := m.driver(q.PartID); d != nil {
		l := d.describe()
		isUnfit := d.part.topic.Load().IsUnfit
		// A broker that has not seen itself join the ISR would not see the handover either.
		seesAssignments := slices.Contains(d.part.assignment.Load().InSync, d.self)
		l.Unfit = !seesAssignments || !m.opt.IsConnected() || isUnfit != nil && isUnfit()
		text, _ = json.Marshal(l) // numbers: this cannot fail
	} else if p := m.part(q.PartID); p != nil && p.local.isGone.Load() {
		text, _ = json.Marshal(description{Broker: m.opt.Broker, IsGone: true})
	}
	r.Answer(text)
}

// describeTime limits the wait for the description of a replica.
const describeTime = 2 * time.Second

// describe yields the descriptions of the replicas that are open and can be reached, as they arrive.
func (p *part) describe(ctx context.Context, a *assignment) iter.Seq[description] {
	return func(yield func(description) bool) {
		var calls sync.WaitGroup
		defer calls.Wait()
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		answers := make(chan *description, len(a.Replicas))
		for _, broker := range a.Replicas {
			calls.Go(func() {
				l, _ := p.describeAt(ctx, broker)
				answers <- l
			})
		}
		for range a.Replicas {
			if l := <-answers; l != nil && !yield(*l) {
				return
			}
		}
	}
}

// describeAt returns the description of one broker's replica. The error is errNotOpen if the broker has no open one.
func (p *part) describeAt(ctx context.Context, broker int32) (*description, error) {
	if broker == p.m.opt.Broker {
		if d := p.active.Load(); d != nil {
			return new(d.describe()), nil
		}
		if p.local.isGone.Load() {
			return nil, errGone
		}
		return nil, errNotOpen
	}
	to := p.m.opt.Link(broker)
	if to == nil {
		return nil, peer.ErrAway
	}
	ctx, cancel := context.WithTimeout(ctx, describeTime)
	defer cancel()
	body, _ := json.Marshal(question{p.id, true}) // a text and a number: this cannot fail
	answer, err := to.Call(ctx, peer.KindReplica, body)
	defer answer.Free()
	var l description
	switch {
	case err != nil:
		return nil, err
	case len(answer.Body) == 0:
		return nil, errNotOpen
	case json.Unmarshal(answer.Body, &l) != nil || l.Broker != broker:
		return nil, errCodec
	case l.IsGone:
		return nil, errGone
	}
	return &l, nil
}
