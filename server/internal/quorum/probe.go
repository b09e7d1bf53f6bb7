package quorum

import (
	"context"
	"errors"
	"net"
	"path/filepath"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	grpcbackoff "google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/internal/system/wake"
	"github.com/trunkline-mq/trunkline/plugins/metadata/etcd"
)

const (
	probeEvery   = time.Second
	probeRetry   = 200 * time.Millisecond
	probeTimeout = 2 * time.Second
	// fenceTimeMin keeps short sessions from fencing a leader after a brief pause.
	fenceTimeMin = 2 * time.Second
	// crowdedPercent is the share of the quota from which the database is shrunk.
	crowdedPercent = 80
)

var errPaused = errors.New("it was paused, or its disk was hanging, while it led the voters")

// prober follows the health of a member, and fences a leader that has stalled.
//
// When such a leader resumes, it considers all sessions expired, and can revoke them through its successor (etcd issue
// 15247). etcd's own check trusts a recent tick, which a resumed process has. So a leader that has been silent for
// two thirds of a session may not send another byte, and is killed. Brokers renew their sessions five times as often as
// they must, so no session has expired by then. A leader that is merely slow keeps sending, and is left alone, because
// restarts would only add to the load. The supervisor kills a leader whose disk hangs, once it has a successor.
type prober struct {
	socket    string
	fenceTime time.Duration
	due       wake.Signal // asks for a probe

	mu      sync.Mutex
	last    health
	term    uint64    // in which the member leads; 0 if it does not
	fenceAt time.Time // zero unless the member is the leader; final once it has passed
}

func newProber(o Options) *prober {
	return &prober{socket: filepath.Join(o.SocketDir, ClientSocket), fenceTime: max(o.Session*2/3, fenceTimeMin), due: make(wake.Signal, 1)}
}

func (p *prober) health() health {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.last
}

func (p *prober) isFenced() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.isFencedLocked()
}

func (p *prober) isFencedLocked() bool { return !p.fenceAt.IsZero() && time.Now().After(p.fenceAt) }

// probeUntilFenced also returns when ctx ends.
func (p *prober) probeUntilFenced(ctx context.Context, changed wake.Signal) error {
	conn, err := connect(func(ctx context.Context) (net.Conn, error) { return new(net.Dialer).DialContext(ctx, "unix", p.socket) })
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }() // nothing is buffered
	defer p.record(health{})
	for pause := probeRetry; p.due.Wait(ctx, backoff.NextTick(pause)); {
		found := p.probe(ctx, conn)
		p.record(found)
		if p.isFenced() {
			return errPaused
		}
		changed.Raise()
		pause = probeRetry
		if found.HasMajority {
			pause = min(probeEvery, p.fenceTime/4)
		}
	}
	return nil
}

func (p *prober) record(found health) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.last = found
	switch {
	case p.isFencedLocked(), !found.Serving:
	case !found.Leader:
		p.term = 0
		p.fenceAt = time.Time{}
	default:
		p.term = found.Term
		p.fenceAt = time.Now().Add(p.fenceTime)
	}
}

// maySend notes that bytes have arrived from the member, and reports whether they may be passed on.
func (p *prober) maySend() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.isFencedLocked() {
		return false
	}
	if p.term > 0 {
		p.fenceAt = time.Now().Add(p.fenceTime)
	}
	return true
}

// leadingTerm returns 0 unless the member's last response says that it is the leader.
func (p *prober) leadingTerm() uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.term
}

// probe keeps the known members if it cannot read them.
func (p *prober) probe(ctx context.Context, conn *grpc.ClientConn) health {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	found := health{Members: p.health().Members}
	status, err := pb.NewMaintenanceClient(conn).Status(ctx, &pb.StatusRequest{})
	found.Learning = status.GetIsLearner()
	if err != nil || found.Learning {
		return found
	}
	found.Serving = true
	found.Term = status.RaftTerm
	found.Leader = status.Leader == status.Header.GetMemberId()
	found.Crowded = isCrowded(status)
	found.Full = strings.Contains(strings.Join(status.Errors, " "), pb.AlarmType_NOSPACE.String())
	if status.Leader == 0 {
		return found
	}
	if members, err := listMembers(ctx, conn); err == nil {
		found.HasMajority = true
		found.Members = members
	}
	return found
}

func isCrowded(status *pb.StatusResponse) bool {
	return status.DbSize >= status.DbSizeQuota/100*crowdedPercent
}

func listMembers(ctx context.Context, conn *grpc.ClientConn) (all []membership, _ error) {
	list, err := pb.NewClusterClient(conn).MemberList(ctx, &pb.MemberListRequest{Linearizable: true})
	for _, m := range list.GetMembers() {
		all = append(all, membership{ID: m.ID, Name: memberAt(strings.Join(m.PeerURLs, "")), Learner: m.IsLearner})
	}
	return all, err
}

// ServerOptions returns the options of a member's gRPC server.
func ServerOptions() []grpc.ServerOption {
	return []grpc.ServerOption{grpc.StaticStreamWindowSize(etcd.WindowBytes), grpc.StaticConnWindowSize(etcd.WindowBytes)}
}

// connect returns a gRPC client for one member. The connections from dial are private or encrypted already.
func connect(dial func(context.Context) (net.Conn, error)) (*grpc.ClientConn, error) {
	return grpc.NewClient("passthrough:///member",
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return dial(ctx) }),
		grpc.WithStaticStreamWindowSize(etcd.WindowBytes),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff: grpcbackoff.Config{BaseDelay: probeRetry, MaxDelay: probeRetry, Multiplier: 1}, MinConnectTimeout: time.Minute,
		}))
}
