package quorum

import (
	"context"
	"errors"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/trunkline-mq/trunkline/internal/system/wake"
)

// etcd's database has no checksums for values. So each plugin compares the hash of its member with those of the others,
// before brokers read from the member, and regularly afterwards. etcd's own checks do not fit: the check at the start
// also stops an intact member that meets a corrupt one, and the periodic check blocks all changes with an alarm.
const (
	// auditEvery is the shortest pause between two audits. An audit reads the whole database, so the pause is also at
	// least auditRestFactor times as long as that took.
	auditEvery      = 10 * time.Second
	auditRestFactor = 200
	auditTimeout    = 30 * time.Second
	// auditPatience is how long brokers avoid a new process whose audits have no result.
	auditPatience = 5 * time.Second
)

var errCorrupt = errors.New("its metadata differs from that of the other voters")

// verdict is the result of an audit.
type verdict int

const (
	unknown  verdict = iota // too few members have responded
	intact                  // a majority has the same hash
	disputed                // hashes differ, and none has a majority
	corrupt                 // a majority has another hash
)

// judge compares a member's hash with those of other members, out of a number of voters.
func judge(own uint32, others []uint32, voters int) verdict {
	votes := map[uint32]int{own: 1}
	for _, hash := range others {
		votes[hash]++
	}
	for hash, count := range votes {
		switch {
		case 2*count <= voters:
		case hash == own:
			return intact
		default:
			return corrupt
		}
	}
	if len(votes) > 1 {
		return disputed
	}
	return unknown
}

// audit compares this broker's member with the others until ctx ends, and kills it if it is corrupt.
func (n *node) audit(ctx context.Context, stepped wake.Signal) {
	var m *member
	var due, patienceEnd time.Time
	for stepped.Wait(ctx, nil) {
		current := n.members.current.Load()
		v := n.mesh.view()
		if current == nil || !current.health().HasMajority || !v.self.Health.HasMajority {
			continue
		}
		if current != m {
			m = current
			due = time.Time{}
			patienceEnd = time.Now().Add(auditPatience)
		}
		if v.self.Health.Corrupt || time.Now().Before(due) { // a corrupt member keeps voting until it is replaced
			continue
		}
		result, took := n.compareHashes(ctx, v)
		if result == corrupt {
			m.kill(errCorrupt)
			continue
		}
		if wasDisputed := m.disputed.Swap(result == disputed); result == disputed && !wasDisputed {
			n.log.Warn("the metadata of this voter differs from that of another voter; start all voters, so that a majority can identify the corrupt voter")
		}
		if result == intact || time.Now().After(patienceEnd) {
			due = time.Now().Add(max(auditEvery, auditRestFactor*took))
			m.audited.Store(true)
			n.mesh.changed.Raise()
		}
	}
}

// compareHashes also returns how long this broker's member has needed for its hash. It does not wait for further members
// once a majority agrees.
func (n *node) compareHashes(ctx context.Context, v view) (result verdict, took time.Duration) {
	var calls sync.WaitGroup
	defer calls.Wait()
	ctx, cancel := context.WithTimeout(ctx, auditTimeout)
	defer cancel()
	began := time.Now()
	own := n.hashOf(ctx, v.self.Seat.Member, 0)
	took = time.Since(began)
	if own == nil {
		return unknown, 0
	}
	ctx, cancel = context.WithTimeout(ctx, probeTimeout+2*took)
	defer cancel()
	responses := make(chan *pb.HashKVResponse, len(v.self.Health.Members))
	voters, pending := 0, 0
	for _, m := range v.self.Health.Members {
		if m.Learner {
			continue
		}
		voters++
		if host, _ := v.host(m.Name); m.Name != v.self.Seat.Member && host.Health.Serving {
			pending++
			calls.Go(func() { responses <- n.hashOf(ctx, m.Name, own.HashRevision) })
		}
	}
	var others []uint32
	for ; ; pending-- {
		result = judge(own.Hash, others, voters)
		if pending == 0 || result == intact || result == corrupt {
			return result, took
		}
		// Hashes are comparable only after the same compaction.
		if r := <-responses; r != nil && r.CompactRevision == own.CompactRevision {
			others = append(others, r.Hash)
		}
	}
}

// hashOf returns a member's hash up to a revision, where 0 is the newest. It returns nil if the member fails or lags.
func (n *node) hashOf(ctx context.Context, name memberName, revision int64) (hash *pb.HashKVResponse) {
	_ = n.call(name, func(conn *grpc.ClientConn) (err error) {
		hash, err = pb.NewMaintenanceClient(conn).HashKV(ctx, &pb.HashKVRequest{Revision: revision})
		return err
	})
	return hash
}
