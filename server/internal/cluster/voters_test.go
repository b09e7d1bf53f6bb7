package cluster

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/cluster/slowdisk"
	"github.com/trunkline-mq/trunkline/server/internal/replication"
	"github.com/trunkline-mq/trunkline/server/test/harness/membroker"
)

// threeVoters is a store whose voters are the brokers 1 to 3.
type threeVoters struct{}

func (threeVoters) Voters(context.Context, metadata.Roster) ([]metadata.Voter, error) {
	return []metadata.Voter{{Broker: 1, Local: true}, {Broker: 2}, {Broker: 3}}, nil
}

// admittedNode returns broker 1 among threeVoters. It has no connections and runs no tasks.
func admittedNode(t *testing.T) *Node {
	parts := membroker.Start(t)
	data := parts.Broker.Data()
	n, err := New(Options{Data: data, Disk: slowdisk.New(data, parts.Logger), Voting: threeVoters{}, Logger: parts.Logger})
	if err != nil {
		t.Fatal(err)
	}
	n.broker = parts.Broker
	n.self.Store(&catalog.Broker{ID: 1})
	return n
}

// oneSlowDisk is a cluster in which one broker has a slow disk.
type oneSlowDisk struct {
	broker.Cluster
	id int32
}

func (c oneSlowDisk) ClusterState() broker.ClusterState {
	var slow broker.Member
	slow.ID, slow.SlowDisk = c.id, true
	return broker.ClusterState{Members: []broker.Member{slow}}
}

func (oneSlowDisk) Replicas() *replication.Manager { return new(replication.Manager) }

func TestOnlyASlowVoterLengthensTimeLimits(t *testing.T) {
	for slow, want := range map[int32]bool{1: true, 3: true, 4: false} {
		synctest.Test(t, func(t *testing.T) {
			n := admittedNode(t)
			n.opt.Disk.Attach(oneSlowDisk{id: slow}, n.broker.Peers())
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			n.opt.Disk.Run(ctx)
			if _, err := n.updateVoters(t.Context()); err != nil {
				t.Fatal(err)
			}
			if got := n.broker.Stretch(time.Second); got > time.Second != want {
				t.Errorf("with a slow disk at broker %d, a limit of 1s becomes %v", slow, got)
			}
		})
	}
}

// unconfirmedSession is a session whose store receives each renewal, but never confirms one.
type unconfirmedSession struct {
	metadata.Session
	mu       sync.Mutex
	renewals int
}

func (*unconfirmedSession) Lost() <-chan struct{} { return nil }

func (s *unconfirmedSession) Renew(ctx context.Context) (time.Time, error) {
	s.mu.Lock()
	s.renewals++
	s.mu.Unlock()
	<-ctx.Done()
	return time.Time{}, ctx.Err()
}

// renewalsIn waits for some time, and returns the number of renewals that have begun meanwhile.
func (s *unconfirmedSession) renewalsIn(d time.Duration) int {
	count := func() int {
		synctest.Wait()
		s.mu.Lock()
		defer s.mu.Unlock()
		return s.renewals
	}
	before := count()
	<-time.After(d)
	return count() - before
}

func TestSessionIsRenewedOftenWhileAVoterIsSlow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := admittedNode(t)
		s := new(unconfirmedSession)
		var watcher sync.WaitGroup
		t.Cleanup(watcher.Wait)
		watcher.Go(func() { n.watchSession(t.Context(), s, catalog.LiveBroker{}) })
		const round = renewTime + retryPause
		if got := s.renewalsIn(10 * round); got != 10 {
			t.Errorf("%d renewals in 10 rounds with fast disks", got)
		}
		n.broker.NoteSlowVoter()
		<-time.After(round)
		for range 20 {
			if s.renewalsIn(2*time.Second) == 0 {
				t.Fatal("no renewal for 2s while a voter is slow")
			}
		}
		<-time.After(10 * time.Minute)
		if got := s.renewalsIn(10 * round); got != 10 {
			t.Errorf("%d renewals in 10 rounds after the disk has recovered", got)
		}
	})
}
