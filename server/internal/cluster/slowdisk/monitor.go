// Package slowdisk finds out whether this broker's disk is much slower than the disks of the other brokers.
//
// The syncs of logs differ in size between brokers, so a slow sync only raises a suspicion. The broker then probes its
// disk, and asks the others to probe theirs (monitor.go). Each broker times its own probes, so the network does not
// count. A broker stores the verdict (judge.go) in its entry among the running brokers. From these entries every broker
// makes the survey with which its leaders leave slow disks out (survey.go).
package slowdisk

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/peer/call"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

// attentionTime is how long a broker probes its disk after a slow sync, or after the question of another broker.
const attentionTime = 15 * time.Second

// callSpeed returns the speed of a broker's disk, or null while it is not known. It makes that broker probe its disk.
var callSpeed = call.New[call.NoArgs, *speed](call.Broker, "disk_speed")

// Monitor watches the disk of one broker. It is safe for concurrent use.
type Monitor struct {
	data    *datadir.Dir
	log     *slog.Logger
	cluster broker.Cluster // nil before Attach
	peers   *broker.Peers  // nil before Attach

	avoids      atomic.Bool // see SetAvoid
	hasSlowSync atomic.Bool // since the last tick
	isAsked     atomic.Bool // since the last tick
	speed       atomic.Pointer[speed]
	verdict     atomic.Pointer[broker.SlowDisk]

	survey   atomic.Pointer[replica.Survey]
	stopping sync.Map // the time until which each replica.Incarnation is expected to stop
}

// New returns a monitor that needs Attach before Run.
func New(data *datadir.Dir, log *slog.Logger) *Monitor { return &Monitor{data: data, log: log} }

// Attach sets the cluster, and answers the calls of its other brokers.
func (m *Monitor) Attach(c broker.Cluster, peers *broker.Peers) {
	m.cluster = c
	m.peers = peers
	peers.Calls().Register(
		callSpeed.Handler(func(context.Context, call.NoArgs) (*speed, error) {
			m.isAsked.Store(true)
			return m.speed.Load(), nil
		}),
		callStopping.Handler(func(_ context.Context, a stoppingArgs) (call.NoResult, error) {
			m.expectStop(a)
			return nil, nil
		}),
	)
}

// SetAvoid sets whether the cluster avoids this broker's disk if it is slow. The disk is reported in any case.
func (m *Monitor) SetAvoid(on bool) { m.avoids.Store(on) }

// IsAvoided reports whether the cluster should avoid this broker's disk now.
func (m *Monitor) IsAvoided() bool { return m.verdict.Load() != nil && m.avoids.Load() }

// Verdict returns nil unless this broker's disk is slow.
func (m *Monitor) Verdict() *broker.SlowDisk { return m.verdict.Load() }

// ObserveSync notes the duration of a sync of a log.
func (m *Monitor) ObserveSync(took time.Duration) {
	if took >= slowMargin {
		m.hasSlowSync.Store(true)
	}
}

// Run does the monitor's work until ctx ends.
func (m *Monitor) Run(ctx context.Context) {
	var tasks sync.WaitGroup
	tasks.Go(func() { m.surveyRegularly(ctx) }) // it must not wait for the disk
	m.watch(ctx)
	tasks.Wait()
}

// watch probes the disk while any broker has a suspicion. A cluster with fast disks makes no probes and no calls.
func (m *Monitor) watch(ctx context.Context) {
	var j judge
	var suspected, asked time.Time
	for backoff.AwaitTick(ctx, probeEvery) {
		if m.hasSlowSync.Swap(false) && m.canCompare() || j.isSlow {
			suspected = time.Now()
		}
		if m.isAsked.Swap(false) {
			asked = time.Now()
		}
		suspects := time.Since(suspected) < attentionTime
		var took time.Duration
		if suspects || time.Since(asked) < attentionTime {
			took = m.probe(&j)
		} else {
			j.forget()
		}
		if suspects && took >= slowMargin || j.isSlow {
			others, _ := broker.Survey(ctx, m.peers, callSpeed, call.NoArgs{})
			j.compare(time.Now(), known(others), len(m.cluster.ClusterState().Members))
			m.publish(ctx, &j)
		}
		m.speed.Store(j.speed())
	}
}

// canCompare reports whether the other brokers can be a majority.
func (m *Monitor) canCompare() bool { return len(m.cluster.ClusterState().Members) > 2 }

// probe adds a sample, and returns its duration. It returns 0 after a failure, which the writes of logs report better.
func (m *Monitor) probe(j *judge) time.Duration {
	took, err := m.data.TimeSync()
	if err != nil {
		m.log.Debug("the disk cannot be probed", "err", err)
		j.forget()
		return 0
	}
	j.add(took)
	return took
}

func known(all []*speed) (speeds []speed) {
	for _, s := range all {
		if s != nil {
			speeds = append(speeds, *s)
		}
	}
	return speeds
}

// publish makes the judge's verdict known.
func (m *Monitor) publish(ctx context.Context, j *judge) {
	own := j.speed()
	if own == nil {
		return
	}
	var verdict *broker.SlowDisk
	if j.isSlow {
		verdict = &broker.SlowDisk{Own: own.Median, Others: j.reference, IsRecovering: !isMuchSlower(own.Median, j.reference)}
	}
	wasSlow := m.verdict.Swap(verdict) != nil
	switch {
	case wasSlow == j.isSlow:
		return
	case j.isSlow:
		m.log.Warn("this broker's disk is much slower than the disks of the other brokers",
			"dir", m.data.Path, "fsync", own.Median.String(), "others", j.reference.String(), "avoided", m.avoids.Load())
	default:
		m.log.Info("this broker's disk is no longer slow", "dir", m.data.Path)
	}
	m.cluster.Announce(ctx)
}
