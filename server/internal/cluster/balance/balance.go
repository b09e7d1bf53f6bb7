// Package balance chooses the brokers of existing partitions, and stores them as targets. Package placement has the
// rules, and the leaders carry the moves out. The controller plans by itself, and any broker for a command.
//
// All planners compute the same function and store by compare-and-set, so they need no lock.
//
// # Terms
//
//   - hold: the pause of automatic balancing after an operator has moved a partition or cancelled moves
package balance

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/cluster/slowdisk"
	"github.com/trunkline-mq/trunkline/server/internal/placement"
)

// Settings can change while the broker runs.
type Settings struct {
	Automatic     bool          // even out the brokers, and replace dead ones, without a command
	ReplaceAfter  time.Duration // how long a broker may be dead before its replicas are rebuilt
	AvoidSlowDisk bool          // see slowdisk.Monitor.SetAvoid
	Rate          int64         // bytes per second; 0: no limit
}

// Balancer plans the moves of one broker. It is safe for concurrent use.
type Balancer struct {
	cluster  broker.Cluster
	broker   *broker.Broker
	disks    *slowdisk.Monitor
	log      *slog.Logger
	settings atomic.Pointer[Settings]
	stalled  atomic.Pointer[[]string]
}

// New returns a balancer that needs Attach and Tune before other calls, except Stalled.
func New(c broker.Cluster, disks *slowdisk.Monitor, log *slog.Logger) *Balancer {
	b := &Balancer{cluster: c, disks: disks, log: log}
	b.stalled.Store(new([]string))
	return b
}

// Attach sets the broker, which is created after the balancer.
func (b *Balancer) Attach(to *broker.Broker) { b.broker = to }

// Tune applies settings.
func (b *Balancer) Tune(s Settings) {
	b.settings.Store(&s)
	b.cluster.Replicas().SetMoveRate(s.Rate)
	b.disks.SetAvoid(s.AvoidSlowDisk)
}

// Stalled describes the partitions that should move and do not. Only the controller knows them.
func (b *Balancer) Stalled() []string { return *b.stalled.Load() }

const (
	// reviewEvery is how often the controller checks whether anything has changed.
	reviewEvery = 500 * time.Millisecond
	// restEvery is how often it plans without a change, because disks fill and empty.
	restEvery = 30 * time.Second
	// settleTime is how long the brokers must stay the same before they are evened out. Brokers that are started
	// together are then planned together.
	settleTime = 10 * time.Second
	// changeRestFactor times the duration of a plan passes before changes of partitions alone cause the next one. A plan
	// visits all partitions, so its share of the processor would otherwise grow with them.
	changeRestFactor = 100
	changeRestMax    = 5 * time.Second
	// partitionsPerRest is the number of partitions for which restEvery and changeRestMax grow by their own length.
	partitionsPerRest = 10_000
	// planTime limits one plan with its calls of the metadata store.
	planTime = 8 * time.Second
	// quietFailures is how many plans in a row must fail before a warning. A few fail because of concurrent changes.
	quietFailures = 5
)

// inputs are what a plan depends on.
type inputs struct {
	brokers             string
	topics, assignments uint64
	settings            Settings
	settled             bool
}

func (in inputs) withoutPartitions() inputs {
	in.topics = 0
	in.assignments = 0
	return in
}

// Run plans while this broker is the controller, until ctx ends.
func (b *Balancer) Run(ctx context.Context) {
	var seen, planned inputs
	var changed, due, rested time.Time
	failures := 0 // in a row
	for backoff.AwaitTick(ctx, reviewEvery) {
		state, settings := b.cluster.ClusterState(), *b.settings.Load()
		now := inputs{
			fmt.Sprint(brokersOf(state.Members, settings.deadAfter())), b.broker.Topics().Version(),
			b.cluster.Replicas().Changes(), settings, false,
		}
		if now.brokers != seen.brokers {
			changed = time.Now()
		}
		now.settled, seen = time.Since(changed) > settleTime, now
		if state.Controller != b.broker.ID() || state.Away != nil || b.broker.Peers().RetentionPaused() {
			b.stalled.Store(new([]string))
			planned = inputs{}
			continue
		}
		mayWait := now == planned || now.withoutPartitions() == planned.withoutPartitions() && time.Now().Before(rested)
		if mayWait && time.Now().Before(due) {
			continue
		}
		begin := time.Now()
		busy, err := b.review(ctx, now.settled && settings.Automatic)
		crowding := time.Duration(1 + b.partitions()/partitionsPerRest)
		planned = now
		due = begin.Add(crowding * restEvery)
		if err != nil || busy {
			due = begin.Add(2 * time.Second)
		}
		rested = begin.Add(min(changeRestFactor*time.Since(begin), crowding*changeRestMax))
		if failures++; err == nil {
			failures = 0
		} else if failures == quietFailures {
			b.log.Warn("moves cannot be planned; will retry", "limit", planTime.String(), "err", err)
		}
		_ = backoff.Sleep(ctx, min(4*time.Since(begin), settleTime)) // so that a large cluster does not plan all the time
	}
}

func (b *Balancer) partitions() (sum int) {
	for _, t := range b.broker.Topics().Stored() {
		sum += int(t.Meta.Partitions)
	}
	return sum
}

// deadAfter returns the time after which the replicas of a dead broker are replaced without a command.
func (s Settings) deadAfter() time.Duration {
	if !s.Automatic {
		return math.MaxInt64
	}
	return s.ReplaceAfter
}

// review stores the moves that are due. It reports whether any are pending.
func (b *Balancer) review(ctx context.Context, even bool) (busy bool, _ error) {
	ctx, cancel := context.WithTimeout(ctx, planTime)
	defer cancel()
	s, err := b.snapshot(ctx)
	if err != nil {
		return false, err
	}
	goal := placement.Repair
	if even && !s.isHeld() {
		goal = placement.Balance
	}
	moves, stuck := s.propose(goal)
	if busy = len(moves) > 0 || slices.ContainsFunc(s.parts, func(p part) bool { return p.Target != nil }); busy { // only now the sizes matter
		s.usage = b.broker.Meter().ClusterUsage(ctx)
		s.plan(goal)
	} else {
		s.noteStuck(stuck)
	}
	b.stalled.Store(new(s.describeStalled()))
	if n := s.countNew(); n > 0 {
		b.log.Info("partitions begin to move; trunkline cluster moves shows them", "partitions", n)
	}
	if s.countNew() > 0 && s.isHeld() && s.replacesDead() { // so that the broker gets its share if it returns
		if err := catalog.SetHold(ctx, s.store, ""); err != nil {
			return busy, err
		}
	}
	return busy, errors.Join(b.storeTargets(ctx, s), s.buryRemoved(ctx))
}

// errOvertaken means that the metadata have changed since the snapshot.
var errOvertaken = errcode.New(errcode.MetadataUnavailable, "brokers or partitions have changed at the same time, or the metadata store does not answer",
	"some moves may have begun; check with CLUSTER MOVES, then try again")

// storeTargets stores the targets that a snapshot has changed.
func (b *Balancer) storeTargets(ctx context.Context, s *snapshot) (err error) {
	changes := s.changes()
	b.cluster.Replicas().Change(ctx, changes)
	for _, c := range changes {
		if now, exists := b.cluster.Replicas().Assignment(c.ID); exists && !slices.Equal(now.Goal(), c.Next.Goal()) {
			err = errOvertaken
		}
	}
	return err
}

// buryRemoved takes removed brokers out of the tombstones that wait for them.
func (s *snapshot) buryRemoved(ctx context.Context) error {
	if !slices.ContainsFunc(s.roster, func(b catalog.Broker) bool { return b.Removed }) {
		return nil
	}
	graves, err := catalog.Tombstones(ctx, s.store)
	for _, grave := range graves {
		if i := slices.IndexFunc(grave.Brokers, s.isRemoved); i >= 0 {
			err = errors.Join(err, catalog.Bury(ctx, s.store, grave, grave.Brokers[i]))
		}
	}
	return err
}
