package metadatarpc

import (
	"context"
	"fmt"
	"math"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	metadatapb "github.com/trunkline-mq/trunkline/protocol/pluginpb/metadata/v1"
)

// heldSession is a session that lives as long as its call.
type heldSession struct {
	metadata.Session
	left   <-chan struct{} // closed when the call ends: its caller has closed the session or is gone
	closed chan struct{}   // closed when the session is
	kept   bool            // leave it to the backend; guarded by service.mu
}

// Session begins a session and holds it until the caller is gone or has enough of it.
func (s *service) Session(_ *metadatapb.SessionRequest, stream grpc.ServerStreamingServer[metadatapb.SessionResponse]) (err error) {
	ctx := stream.Context()
	one, err := s.impl.Session(ctx)
	if err != nil {
		return toStatus(err)
	}
	held := &heldSession{Session: one, left: ctx.Done(), closed: make(chan struct{})}
	s.mu.Lock()
	s.sessions[one.ID()] = held
	s.mu.Unlock()
	defer s.release(held)
	if err := stream.Send(&metadatapb.SessionResponse{Session: uint64(one.ID())}); err != nil {
		return err
	}
	select {
	case <-one.Lost():
		return toStatus(metadata.ErrSessionLost)
	case <-ctx.Done():
		return toStatus(ctx.Err())
	}
}

// release closes a session whose call has ended, unless it is kept.
func (s *service) release(held *heldSession) {
	s.mu.Lock()
	kept := held.kept
	s.mu.Unlock()
	if !kept {
		_ = held.Close() // the backend notices the end otherwise
	}
	s.mu.Lock()
	delete(s.sessions, held.ID())
	s.mu.Unlock()
	close(held.closed)
}

// keepSessions implements RegisterSuccessors. gRPC ends all calls when it stops, and a handler cannot see why its call
// has ended. So this must be decided before.
func (s *service) keepSessions(ctx context.Context) {
	if d, err := s.impl.Describe(ctx); err != nil || !d.Successors {
		return
	}
	var closing []*heldSession
	s.mu.Lock()
	for _, held := range s.sessions {
		select {
		case <-held.left:
			closing = append(closing, held)
		default:
			held.kept = true
		}
	}
	s.mu.Unlock()
	for _, held := range closing {
		select {
		case <-held.closed:
		case <-ctx.Done():
			return
		}
	}
}

func (s *service) Renew(ctx context.Context, r *metadatapb.RenewRequest) (*metadatapb.RenewResponse, error) {
	s.mu.Lock()
	one := s.sessions[metadata.SessionID(r.GetSession())]
	s.mu.Unlock()
	if one == nil {
		return nil, toStatus(metadata.ErrSessionLost)
	}
	until, err := one.Renew(ctx)
	if err != nil {
		return nil, toStatus(err)
	}
	// Transport takes time, so the rounded value is too small. The client counts from before its request.
	return &metadatapb.RenewResponse{Nanoseconds: max(0, int64(time.Until(until)))}, nil
}

// renewMax limits a promised duration so that it can be added to any time.
const renewMax = time.Duration(math.MaxInt64 / 4)

// session is a session that a plugin holds for this process. It ends when the plugin says so, and also when the plugin
// process ends, because then it can be neither checked nor renewed. Its keys may outlive that process, see
// metadata.Description.Successors.
type session struct {
	client *Client
	id     metadata.SessionID
	cancel context.CancelFunc
	lost   chan struct{}
	wg     sync.WaitGroup
}

var _ metadata.Session = (*session)(nil)

// Session begins a session; ctx bounds only that.
func (c *Client) Session(ctx context.Context) (metadata.Session, error) {
	s, first, err := begin(ctx, c.timeout(), "session", func(life context.Context) (grpc.ServerStreamingClient[metadatapb.SessionResponse], error) {
		return c.rpc.Session(life, &metadatapb.SessionRequest{})
	})
	if err != nil {
		return nil, err
	}
	id := metadata.SessionID(first.GetSession())
	if id == metadata.NoSession {
		s.cancel()
		return nil, fmt.Errorf("%w: session: it has no id", ErrBadAnswer)
	}
	n := &session{client: c, id: id, cancel: s.cancel, lost: make(chan struct{})}
	n.wg.Go(func() {
		defer close(n.lost)
		defer s.cancel()
		// Any further message, even a second answer, means that the session has ended.
		_, _ = s.Recv()
	})
	return n, nil
}

// ID is the session's.
func (n *session) ID() metadata.SessionID { return n.id }

// Lost is closed when the session is over.
func (n *session) Lost() <-chan struct{} { return n.lost }

// Renew asks the plugin. The promised duration counts from before the request.
func (n *session) Renew(ctx context.Context) (time.Time, error) {
	select {
	case <-n.lost:
		return time.Time{}, fmt.Errorf("%w: %d", metadata.ErrSessionLost, n.id)
	default:
	}
	ctx, cancel := context.WithTimeout(ctx, n.client.timeout())
	defer cancel()
	asked := time.Now()
	resp, err := n.client.rpc.Renew(ctx, &metadatapb.RenewRequest{Session: uint64(n.id)})
	if err != nil {
		return time.Time{}, fromStatus(ctx, "renew", err)
	}
	d := time.Duration(resp.GetNanoseconds())
	if d < 0 || d > renewMax {
		return time.Time{}, fmt.Errorf("%w: renew: %d ns", ErrBadAnswer, resp.GetNanoseconds())
	}
	return asked.Add(d), nil
}

// Close ends the session and returns when its goroutine has. The plugin deletes the session's keys meanwhile.
func (n *session) Close() error {
	n.cancel()
	n.wg.Wait()
	return nil
}
