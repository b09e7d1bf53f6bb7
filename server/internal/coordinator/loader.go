package coordinator

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/internal/system/iolock"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/entry"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/statelog"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// loader fills the registry at the beginning of a term: from the state log, or from checkpoints if that log is lost.
type loader struct {
	env     *environment
	groups  *registry
	storage groupsStorage

	mu      iolock.Mutex // held while the groups are loaded or restored
	machine groupsMachine
}

// errUnreadable means that the log of the groups is the reason why they cannot be loaded, and not the metadata store.
var errUnreadable = errors.New(topicName + " cannot be read")

// loadRetry is the pause after groups could not be loaded.
const loadRetry = time.Second

// keepLoading returns when the groups are loaded, or false if the coordinator is closed.
func (l *loader) keepLoading() bool {
	var waiting, damaged, other sync.Once
	for l.awaitRole() {
		l.mu.Lock()
		err := l.loadLocked()
		l.mu.Unlock()
		pause := loadRetry
		switch {
		case err == nil:
			return true
		case l.env.ctx.Err() != nil:
			return false
		case errors.Is(err, commitlog.ErrNotLeader): // the leader is changing
			pause = LeaderCheck
		case errors.Is(err, statelog.ErrNoTerm):
			waiting.Do(func() {
				l.env.log.Warn("consumer groups wait for replicas; will retry", "err", err, "do", "start the brokers that trunkline cluster info shows as down")
			})
		case errors.Is(err, errUnreadable):
			damaged.Do(func() {
				l.env.log.Error("consumer groups cannot be loaded; will retry", "err", err,
					"do", "correct the cause or repair the partition "+l.env.address()+
						"; only if its log is lost permanently, discard it with trunkline group restore")
			})
		default:
			other.Do(func() {
				l.env.log.Error("consumer groups cannot be loaded; will retry", "err", err,
					"do", "start the metadata store and the brokers that are down; trunkline doctor shows what is missing")
			})
		}
		select {
		case <-time.After(pause):
		case <-l.env.ctx.Done():
			return false
		}
	}
	return false
}

// awaitRole returns when this broker has to run the groups: when it leads their coordinator partition, or has no
// cluster. It returns false if the coordinator is closed.
func (l *loader) awaitRole() bool {
	for {
		leader, moved := l.env.partition.Leader()
		if leader == l.env.broker.ID() || !l.env.broker.InCluster() {
			return true
		}
		select {
		case <-moved:
		case <-l.env.ctx.Done():
			return false
		}
	}
}

// loadLocked loads the groups unless Restore has done it.
func (l *loader) loadLocked() error {
	select {
	case <-l.env.stateLog.Serving():
		return nil
	default:
	}
	store, err := l.env.metadata(l.env.ctx)
	if err != nil {
		return err
	}
	if err := catalog.CheckRestored(l.env.ctx, store, l.env.partition.ID()); err != nil {
		return err
	}
	if err := l.load(); err != nil {
		return err
	}
	l.acceptEarlierLetters()
	l.env.stateLog.Serve()
	return nil
}

// load reads the groups and their state.
func (l *loader) load() error {
	if err := l.env.stateLog.Begin(); err != nil {
		return err
	}
	store, err := l.env.metadata(l.env.ctx)
	if err != nil {
		return err
	}
	all, err := l.env.partition.Groups(l.env.ctx, store)
	if err != nil {
		return err
	}
	if len(all) == 0 { // a single server creates the topic only when it has something to store
		used, err := catalog.HasTransactionSlots(l.env.ctx, store, l.env.partition.ID())
		if !used {
			return err
		}
	}
	saved, err := l.machine.replay(l.env.stateLog)
	if err != nil {
		return err
	}
	copies, err := catalog.Checkpoints(l.env.ctx, store)
	if err != nil {
		return err
	}
	l.groups.replace(all, saved, copies)
	return nil
}

// acceptEarlierLetters calls the broker's method for all groups. After a success, no later start accepts unsigned letters.
func (l *loader) acceptEarlierLetters() {
	isComplete := true
	for _, g := range l.groups.all() {
		g.mu.Lock()
		topic := g.set.Records.DeadLetter
		g.mu.Unlock()
		if err := l.env.broker.Seals().AcceptEarlierLetters(l.env.ctx, topic); err != nil {
			l.env.log.Warn("a redrive may ignore the dead letters of an earlier version", "topic", topic, "err", err, "do", "correct the cause, and restart")
			isComplete = false
		}
	}
	if isComplete {
		_ = l.env.broker.Seals().PrepareLetters() // the first new letter repeats it
	}
}

// ErrInService is the error of Restore if the groups are loaded.
var ErrInService = errcode.New(errcode.BadArgs, "the consumer groups are in service; there is nothing to restore", "use GROUP SEEK to reset offsets")

// Restore replaces the log with the state of the groups, which cannot be read, by an empty one. The groups continue at
// the positions that were copied to the metadata store, up to half a minute before the log was lost.
func (c *Coordinator) Restore(ctx context.Context) ([]answer.RestoredGroup, *errcode.Error) {
	return c.loader.restore(ctx)
}

func (l *loader) restore(ctx context.Context) (done []answer.RestoredGroup, _ *errcode.Error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.env.broker.InCluster() { // a log that only waits for its leader or for replicas must not be given up
		err := l.loadLocked()
		lost := errors.Is(err, errUnreadable) || errors.Is(err, catalog.ErrRestoring)
		mayBeIntact := err != nil && !lost && l.storage.hasSiblings()
		if errors.Is(err, statelog.ErrNoTerm) || mayBeIntact { // the operator may mean another coordinator partition
			return done, errcode.Wrap(errcode.StorageUnavailable, err,
				fmt.Sprintf("the log of the consumer groups is not lost: %v", err), "start the brokers that are down")
		}
	}
	select {
	case <-l.env.stateLog.Serving():
		return done, ErrInService
	default:
	}
	store, err := l.env.metadata(ctx)
	if err != nil {
		return done, errcode.From(err, errcode.MetadataUnavailable)
	}
	copies, err := catalog.Checkpoints(ctx, store)
	if err == nil {
		err = catalog.BeginRestore(ctx, store, l.env.partition.ID())
	}
	if err == nil {
		err = l.env.stateLog.Replace(ctx, l.storage.renew)
	}
	if err != nil {
		return done, errcode.Wrap(errcode.StorageUnavailable, err,
			fmt.Sprintf("the groups could not be restored: %v", err), "see the server's log, then try again")
	}
	if err := l.load(); err != nil {
		return done, errcode.From(err, errcode.StorageUnavailable)
	}
	for _, g := range l.groups.all() {
		stored := make(chan *errcode.Error, 1)
		g.mu.Lock()
		var positions []group.StoredPosition
		for _, p := range copies[g.meta.ID].Positions {
			at := group.Position{Partition: group.Partition{Topic: p.Topic, ID: p.Partition}, Next: p.Next}
			positions = append(positions, group.StoredPosition{Position: at, TopicID: p.TopicID})
		}
		g.state.Restore(time.Now(), 0, positions, nil)
		g.progress.restoreLocked(positions, &entry.State{})
		g.snapshotLocked(func(err *errcode.Error) { stored <- err })
		s := g.summaryLocked()
		g.mu.Unlock()
		select {
		case err := <-stored:
			if err != nil {
				return done, err
			}
		case <-time.After(l.env.stateLog.Timeout()):
			return done, errUnconfirmed
		}
		done = append(done, answer.RestoredGroup{Name: s.Name, Partitions: s.Partitions, Lag: s.Lag})
	}
	if err := catalog.EndRestore(ctx, store, l.env.partition.ID()); err != nil {
		return done, errcode.From(err, errcode.MetadataUnavailable)
	}
	l.env.log.Warn("consumer groups continue at the committed offsets in the metadata store", "groups", len(done))
	l.env.stateLog.Serve()
	return done, nil
}
