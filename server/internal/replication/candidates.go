package replication

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

// candidates describes the open replicas of registered brokers, ordered by broker. The silent brokers are running, but have
// not described their replicas, so they may have any number of records.
func (p *part) candidates(ctx context.Context, a *assignment) (logs []description, silent []int32) {
	brokers := slices.Sorted(slices.Values(a.Replicas))
	answers := make([]*description, len(brokers))
	errs := make([]error, len(brokers))
	var calls sync.WaitGroup
	for i, broker := range brokers {
		calls.Go(func() { answers[i], errs[i] = p.describeAt(ctx, broker) })
	}
	calls.Wait()
	live := *p.m.live.Load()
	for i, l := range answers {
		hasAnswered := l != nil || errors.Is(errs[i], errNotOpen) // it may be about to register
		switch {
		case l != nil && live.has(replica.Incarnation{Broker: l.Broker, Number: l.Incarnation}):
			logs = append(logs, *l)
		case errors.Is(errs[i], errGone):
		case hasAnswered || live[brokers[i]] > 0:
			silent = append(silent, brokers[i])
		}
	}
	return logs, silent
}

const (
	// silentWait is how long an unclean election waits for silent brokers. The default session of a dead broker ends sooner.
	silentWait  = 15 * time.Second
	silentPause = 200 * time.Millisecond
	// seriesGap is the longest pause between the elections of one command, which share their wait for a broker.
	seriesGap = time.Second
)

// electionSeries has the findings about silent brokers that consecutive unclean elections share.
type electionSeries struct {
	expired atomic.Pointer[expiredWait]
	probes  sync.Map // the last probeResult of each broker
}

// expiredWait notes the brokers for which an election has waited in vain.
type expiredWait struct {
	brokers []int32
	ended   time.Time // of the last election of the series
}

// awaitCandidates repeats candidates while a broker is silent. It fails if the partition has a working leader.
func (p *part) awaitCandidates(ctx context.Context) (a *assignment, logs []description, silent []int32, _ *errcode.Error) {
	begin := time.Now()
	var expired []int32
	if last := p.m.series.expired.Load(); last != nil && begin.Sub(last.ended) < seriesGap {
		expired = slices.Clone(last.brokers)
	}
	isAwaited := func(broker int32) bool { return !slices.Contains(expired, broker) }
	for {
		live := p.m.live.Load()
		a = p.assignment.Load()
		logs, silent = p.candidates(ctx, a)
		if a.HasLeader() && !p.hasFailedLeader(ctx, a) {
			return nil, nil, nil, errcode.New(errcode.BadArgs, fmt.Sprintf("%s has a leader, broker %d", p.served.Address(), a.Leader.Broker),
				"an unclean election is for partitions without one; a dead leader is removed when its session has ended")
		}
		silent = append(silent, p.unregistered(ctx, a, silent)...)
		isCurrent := a == p.assignment.Load() && maps.Equal(*live, *p.m.live.Load()) // a broker may have registered, or withdrawn its replica
		isSettled := isCurrent && !slices.ContainsFunc(silent, isAwaited)
		if isSettled || time.Since(begin) >= silentWait || !sleep(ctx, silentPause) {
			break
		}
	}
	expired = append(expired, silent...)
	slices.Sort(expired)
	p.m.series.expired.Store(&expiredWait{slices.Compact(expired), time.Now()})
	return a, logs, silent, nil
}

// unregistered returns the further brokers that run without a session. It leaves out the brokers that are in sync, because
// the election is the decision to give up their records, and names them.
func (p *part) unregistered(ctx context.Context, a *assignment, silent []int32) []int32 {
	live := *p.m.live.Load()
	named := slices.Concat(silent, a.stored.InSyncBrokers())
	return slices.DeleteFunc(slices.Clone(a.Replicas), func(broker int32) bool {
		return live[broker] > 0 || slices.Contains(named, broker) || !p.m.hasProcess(ctx, broker)
	})
}

// probeShare is how many times longer than a probe its result counts. A dead machine would otherwise delay each partition.
const probeShare = 5

type probeResult struct {
	hasProcess bool
	expires    time.Time
}

func (m *Manager) hasProcess(ctx context.Context, broker int32) bool {
	begin := time.Now()
	if last, ok := m.series.probes.Load(broker); ok && begin.Before(last.(probeResult).expires) {
		return last.(probeResult).hasProcess
	}
	hasProcess := m.opt.HasProcess(ctx, broker)
	m.series.probes.Store(broker, probeResult{hasProcess, time.Now().Add(probeShare * time.Since(begin))})
	return hasProcess
}

// errSilent refuses an unclean election that could delete the records of running brokers. Force needs another
// replica that has answered.
func errSilent(name string, silent []int32, canForce bool) *errcode.Error {
	var all []string
	for _, broker := range silent {
		all = append(all, fmt.Sprintf("broker %d is running, but has not described its replica of %s", broker, name))
	}
	hint := "try again when it has opened its logs, or start another broker that has a replica"
	if canForce {
		hint = "try again when it has opened its logs, or add --force (force=true) to delete the records that only a silent broker has"
	}
	return errcode.New(errcode.StorageUnavailable, strings.Join(all, "; "), hint)
}
