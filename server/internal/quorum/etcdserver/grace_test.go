package etcdserver

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// silentCluster is member 1 of three, whose followers send nothing by themselves.
type silentCluster struct{ *raft.RawNode }

func (silentCluster) MemberID() types.ID { return 1 }
func (c silentCluster) Leader() types.ID { return types.ID(c.BasicStatus().Lead) }
func (c silentCluster) Process(_ context.Context, m raftpb.Message) error {
	c.Tick() // twice in each gracePause, as in etcd
	return c.Step(m)
}

func TestNewLeaderOutlastsASlowSyncButCommitsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := raft.NewMemoryStorage()
		first := raftpb.SnapshotMetadata{Index: 1, Term: 1, ConfState: raftpb.ConfState{Voters: []uint64{1, 2, 3}}}
		_ = log.ApplySnapshot(raftpb.Snapshot{Metadata: first}) // the log is empty
		node, err := raft.NewRawNode(&raft.Config{ID: 1, ElectionTick: 10, HeartbeatTick: 1, Storage: log, MaxInflightMsgs: 1, CheckQuorum: true})
		if err != nil || node.Campaign() != nil {
			t.Fatal(err)
		}
		node.Advance(node.Ready())
		_ = node.Step(raftpb.Message{Type: raftpb.MsgVoteResp, From: 2, To: 1, Term: node.BasicStatus().Term}) // checked below
		c := silentCluster{node}
		begin := time.Now()
		awaitFirstSync(t.Context(), c, []*membership.Member{{ID: 1}, {ID: 2}, {ID: 3}})
		if c.Leader() != 1 || time.Since(begin) < graceTime || node.BasicStatus().Commit > 1 {
			t.Errorf("after %v: %+v", time.Since(begin), node.BasicStatus())
		}
		for range 20 {
			node.Tick()
		}
		if c.Leader() == 1 {
			t.Error("it still leads without a majority")
		}
	})
}
