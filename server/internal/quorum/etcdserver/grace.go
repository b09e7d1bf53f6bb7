package etcdserver

import (
	"context"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
)

const (
	// graceTime is how long a new leader waits for the first sync of its followers.
	graceTime = 3 * time.Second
	// gracePause is well below etcd's election timeout of one second.
	gracePause = 200 * time.Millisecond
)

// raftServer is the part of etcd's server that awaitFirstSync needs.
type raftServer interface {
	MemberID() types.ID
	Leader() types.ID
	Process(context.Context, raftpb.Message) error
}

// awaitFirstSync keeps a new leader from stepping down for graceTime.
//
// A follower sends nothing while it syncs the first entry of a term, and a leader steps down after a second without messages.
// So if the majority needs a disk with slower syncs, each election would only lead to the next. A longer election timeout
// would delay all failovers. Empty responses to heartbeats mark the followers as active, and confirm no entry and no read.
func awaitFirstSync(ctx context.Context, s raftServer, members []*membership.Member) {
	for end := time.Now().Add(graceTime); backoff.Sleep(ctx, gracePause) == nil; {
		if s.Leader() != s.MemberID() || time.Now().After(end) {
			return
		}
		for _, m := range members {
			if m.ID != s.MemberID() { // without a term, Raft accepts it in the present one
				_ = s.Process(ctx, raftpb.Message{Type: raftpb.MsgHeartbeatResp, From: uint64(m.ID), To: uint64(s.MemberID())}) // the next one may pass
			}
		}
	}
}
