package etcd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
)

// closeTimeout limits the wait for the end of a lease. Without an answer, the lease expires.
const closeTimeout = 2 * time.Second

// session is a lease that only Renew extends, so that the session of a broker that hangs ends.
type session struct {
	store *Store
	lease int64
	life  context.Context // ends with the session or the store
	end   context.CancelFunc
}

var _ metadata.Session = (*session)(nil)

// Session begins a session. The lease of a failed attempt expires.
func (s *Store) Session(ctx context.Context) (metadata.Session, error) {
	n := &session{store: s}
	asked := int64((s.opt.Session + time.Second - 1) / time.Second)
	err := s.link.do(ctx, func(ctx context.Context, m *member) error {
		resp, err := pb.NewLeaseClient(m.conn).LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: asked})
		if err != nil {
			return err
		}
		if n.lease = resp.ID; s.granted.Swap(resp.TTL) != resp.TTL && resp.TTL != asked {
			s.opt.Logger.Warn("etcd grants a different session timeout than cluster.session; a dead broker is noticed after the granted time",
				"granted", (time.Duration(resp.TTL) * time.Second).String(), "configured", s.opt.Session.String())
		}
		_, err = m.kv.Put(ctx, n.key(), "", clientv3.WithLease(clientv3.LeaseID(n.lease)))
		return err
	})
	if err != nil {
		return nil, err
	}
	n.life, n.end = context.WithCancel(s.life)
	return n, nil
}

func (n *session) key() string { return fmt.Sprintf("%s/sessions/%016x", n.store.opt.Prefix, n.lease) }

// ID is the id of the lease.
func (n *session) ID() metadata.SessionID { return metadata.SessionID(n.lease) }

// Lost is closed when Renew finds that the lease has ended, by Close, and by the store's end.
func (n *session) Lost() <-chan struct{} { return n.life.Done() }

// Renew extends the lease. etcd's leader does that alone, even one that has been replaced. So a linearizable read must
// then find the session's key in the same term. Every later leader starts the lease's time again. The promise counts from
// before the request, and leaves a fifth of that time for clocks of different speeds.
func (n *session) Renew(ctx context.Context) (until time.Time, _ error) {
	err := metadata.ErrSessionLost
	if n.life.Err() == nil {
		n.extendDuringSearch(ctx)
		err = n.store.link.do(ctx, func(ctx context.Context, m *member) error {
			asked := time.Now()
			renewed, err := n.keepAlive(ctx, m)
			if err != nil {
				return err
			}
			read, err := m.kv.Get(ctx, n.key(), clientv3.WithCountOnly())
			switch {
			case err != nil:
				return err
			case read.Count == 0:
				return final{metadata.ErrSessionLost}
			case renewed.TTL <= 0 || renewed.Header.GetRaftTerm() != read.Header.GetRaftTerm():
				return errors.New("its leader has not confirmed the lease")
			}
			until = asked.Add(time.Duration(renewed.TTL) * time.Second * 4 / 5)
			return nil
		})
	}
	if errors.Is(err, metadata.ErrSessionLost) {
		n.end()
		return time.Time{}, fmt.Errorf("%w: lease %016x of etcd", err, n.lease)
	}
	return until, err
}

// extendTime limits extendDuringSearch, because its server may be dead.
const extendTime = 100 * time.Millisecond

// extendDuringSearch extends the lease without a promise. A search waits for reads, which can take longer than the lease
// lasts while the majority needs a slow disk. An extension needs only the leader.
func (n *session) extendDuringSearch(ctx context.Context) {
	if m := n.store.link.doubted(); m != nil {
		ctx, cancel := context.WithTimeout(ctx, extendTime)
		defer cancel()
		_, _ = n.keepAlive(m.context(ctx), m) // Renew repeats it
	}
}

func (n *session) keepAlive(ctx context.Context, m *member) (*pb.LeaseKeepAliveResponse, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // ends the stream
	stream, err := pb.NewLeaseClient(m.conn).LeaseKeepAlive(ctx)
	if err != nil {
		return nil, err
	}
	if err := stream.Send(&pb.LeaseKeepAliveRequest{ID: n.lease}); err != nil && !errors.Is(err, io.EOF) { // then Recv has the reason
		return nil, err
	}
	return stream.Recv()
}

// Close revokes the lease, unless the store has been closed before: then the next process may take the keys over.
func (n *session) Close() error {
	ctx, cancel := context.WithTimeout(n.life, closeTimeout)
	defer cancel()
	defer n.end()
	_ = n.store.link.do(ctx, func(ctx context.Context, m *member) error { // otherwise the lease expires
		_, err := pb.NewLeaseClient(m.conn).LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: n.lease})
		return err
	})
	return nil
}
