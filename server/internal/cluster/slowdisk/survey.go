package slowdisk

import (
	"context"
	"reflect"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/peer/call"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

const (
	// surveyEvery limits how long a slow broker stays out after another broker has failed.
	surveyEvery = 250 * time.Millisecond
	// stoppingTime is how long slow brokers stay in sync for a broker that was about to stop, but still runs.
	stoppingTime = time.Minute
	// recallPause is the pause between two checks whether the slow brokers have returned.
	recallPause = 50 * time.Millisecond
)

// callStopping reports that a broker is about to stop, so that no partition depends on it.
var callStopping = call.New[stoppingArgs, call.NoResult](call.Broker, "stopping")

type stoppingArgs struct {
	Broker      int32 `json:"broker"`
	Incarnation int64 `json:"incarnation"`
}

// Survey returns nil unless the cluster avoids a disk. The pointer changes only with the content.
func (m *Monitor) Survey() *replica.Survey { return m.survey.Load() }

func (m *Monitor) surveyRegularly(ctx context.Context) {
	for backoff.AwaitTick(ctx, surveyEvery) {
		next := surveyOf(m.cluster.ClusterState().Members, m.expectedStops())
		if !reflect.DeepEqual(next, m.survey.Load()) {
			m.survey.Store(next)
			m.cluster.Replicas().Resurvey()
		}
	}
}

func surveyOf(members []broker.Member, stopping []replica.Incarnation) *replica.Survey {
	if !slices.ContainsFunc(members, func(b broker.Member) bool { return b.SlowDisk }) {
		return nil
	}
	s := &replica.Survey{Racks: make(map[int32]string)}
	for _, b := range members {
		s.Racks[b.ID] = b.Rack
		one := replica.Incarnation{Broker: b.ID, Number: b.Incarnation}
		switch {
		case b.SlowDisk:
			s.Slow = append(s.Slow, b.ID)
		case b.Runs() && !b.Draining && !b.Full && !slices.Contains(stopping, one):
			s.Dependable = append(s.Dependable, one)
		}
	}
	return s
}

func (m *Monitor) expectStop(a stoppingArgs) {
	m.stopping.Store(replica.Incarnation{Broker: a.Broker, Number: a.Incarnation}, time.Now().Add(stoppingTime))
}

// expectedStops returns the brokers that are about to stop, and forgets the expired ones.
func (m *Monitor) expectedStops() (all []replica.Incarnation) {
	for one, until := range m.stopping.Range {
		if time.Now().Before(until.(time.Time)) {
			all = append(all, one.(replica.Incarnation))
		} else {
			m.stopping.CompareAndDelete(one, until)
		}
	}
	return all
}

// IsOtherSlow reports whether the cluster avoids the disk of a running broker other than the given one.
func IsOtherSlow(members []broker.Member, id int32) bool {
	return slices.ContainsFunc(members, func(b broker.Member) bool { return b.SlowDisk && b.Runs() && b.ID != id })
}

// Recall brings the brokers with slow disks back into the in-sync sets that would be too small without a broker. It
// waits for them at most for limit, and reports whether they have returned. They stay for stoppingTime,
// so limit must be shorter.
func (m *Monitor) Recall(ctx context.Context, stopping int32, limit time.Duration) (returned bool) {
	members := m.cluster.ClusterState().Members
	at := slices.IndexFunc(members, func(b broker.Member) bool { return b.ID == stopping && b.Registered })
	if at < 0 || !IsOtherSlow(members, stopping) {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	args := stoppingArgs{stopping, members[at].Incarnation}
	m.expectStop(args)
	broker.Survey(ctx, m.peers, callStopping, args) // a broker that misses it recalls its replicas after the stop
	for m.cluster.Replicas().NeedsSlowReplicas(stopping) {
		state := m.cluster.ClusterState()
		canReturn := state.Away == nil && IsOtherSlow(state.Members, stopping)
		if !canReturn || backoff.Sleep(ctx, recallPause) != nil {
			return false
		}
	}
	return true
}
