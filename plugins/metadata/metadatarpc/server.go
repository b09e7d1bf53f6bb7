package metadatarpc

import (
	"context"
	"math"
	"sync"

	"google.golang.org/grpc"

	"github.com/trunkline-mq/trunkline/plugins/internal/rpcerror"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	metadatapb "github.com/trunkline-mq/trunkline/protocol/pluginpb/metadata/v1"
)

// pieceBytesMax bounds the values in one message of a List or a Watch, but for a single larger one.
const pieceBytesMax = 1 << 20

// entryOverhead is the approximate size of an entry without its key and value. It keeps parts with many small entries
// small.
const entryOverhead = 64

// Register offers impl on s. A session ends with its call, also when s is stopped.
func Register(s grpc.ServiceRegistrar, impl metadata.Store) { RegisterSuccessors(s, impl) }

// RegisterSuccessors offers impl on s, for a process that can be asked to end. Before it stops s, the process calls
// keepSessions. If the store has Description.Successors, sessions that are in use then are not closed, so that their
// keys stay for the next process. keepSessions returns when the sessions that their users have closed have ended, or
// when ctx has.
func RegisterSuccessors(s grpc.ServiceRegistrar, impl metadata.Store) (keepSessions func(ctx context.Context)) {
	srv := &service{impl: impl, sessions: make(map[metadata.SessionID]*heldSession)}
	metadatapb.RegisterMetadataServer(s, srv)
	if voting, ok := impl.(metadata.Voting); ok {
		metadatapb.RegisterVotingServer(s, votingService{impl: voting})
	}
	return srv.keepSessions
}

type service struct {
	metadatapb.UnimplementedMetadataServer
	impl metadata.Store

	mu       sync.Mutex
	sessions map[metadata.SessionID]*heldSession // those that have begun and are not closed
}

func (s *service) Describe(ctx context.Context, _ *metadatapb.DescribeRequest) (*metadatapb.DescribeResponse, error) {
	d, err := s.impl.Describe(ctx)
	if err != nil {
		return nil, toStatus(err)
	}
	resp := &metadatapb.DescribeResponse{
		Name: d.Name, Version: d.Version, Shared: d.Shared, Successors: d.Successors, SessionTimeoutMs: d.SessionTimeout.Milliseconds(),
		OperationsMax: int32(min(d.OperationsMax, math.MaxInt32)),
	}
	for _, w := range d.Warnings.All() {
		resp.Warnings = append(resp.Warnings, &metadatapb.Warning{What: rpcerror.Bounded(w.What), Fix: rpcerror.Bounded(w.Fix), ReadOnly: w.ReadOnly})
	}
	return resp, nil
}

func (s *service) Get(ctx context.Context, r *metadatapb.GetRequest) (*metadatapb.GetResponse, error) {
	e, err := s.impl.Get(ctx, r.GetKey())
	if err != nil {
		return nil, toStatus(err)
	}
	return &metadatapb.GetResponse{Entry: entryToPB(e)}, nil
}

func (s *service) List(r *metadatapb.ListRequest, stream grpc.ServerStreamingServer[metadatapb.ListResponse]) error {
	snap, err := s.impl.List(stream.Context(), r.GetPrefix())
	if err != nil {
		return toStatus(err)
	}
	rest := snap.Entries
	for first := true; first || len(rest) > 0; first = false {
		n := piece(rest, func(e metadata.Entry) int { return len(e.Key) + len(e.Value) })
		resp := &metadatapb.ListResponse{Revision: int64(snap.Revision), Entries: make([]*metadatapb.Entry, n)}
		for i, e := range rest[:n] {
			resp.Entries[i] = entryToPB(e)
		}
		if err := stream.Send(resp); err != nil {
			return err
		}
		rest = rest[n:]
	}
	return nil
}

func (s *service) Commit(ctx context.Context, r *metadatapb.CommitRequest) (*metadatapb.CommitResponse, error) {
	rev, err := s.impl.Commit(ctx, txnFromPB(r))
	if err != nil {
		return nil, toStatus(err)
	}
	return &metadatapb.CommitResponse{Revision: int64(rev)}, nil
}

func (s *service) Watch(r *metadatapb.WatchRequest, stream grpc.ServerStreamingServer[metadatapb.WatchResponse]) error {
	ctx := stream.Context()
	w, err := s.impl.Watch(ctx, r.GetPrefix(), metadata.Revision(r.GetAfter()))
	if err != nil {
		return toStatus(err)
	}
	defer w.Close()
	if err := stream.Send(&metadatapb.WatchResponse{}); err != nil {
		return err
	}
	for {
		events, err := w.Next(ctx)
		if err != nil {
			return toStatus(err)
		}
		for len(events) > 0 {
			n := piece(events, func(e metadata.Event) int { return len(e.Key) + len(e.Value) })
			resp := &metadatapb.WatchResponse{Events: make([]*metadatapb.Event, n)}
			for i, e := range events[:n] {
				resp.Events[i] = &metadatapb.Event{Entry: entryToPB(e.Entry), Deleted: e.Deleted}
			}
			if err := stream.Send(resp); err != nil {
				return err
			}
			events = events[n:]
		}
	}
}

// piece is how many of items go into one message: at least one, if there is one.
func piece[T any](items []T, size func(T) int) int {
	bytes := 0
	for i, item := range items {
		bytes += entryOverhead + size(item)
		if i > 0 && bytes > pieceBytesMax {
			return i
		}
	}
	return len(items)
}
