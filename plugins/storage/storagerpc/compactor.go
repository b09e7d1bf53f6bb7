package storagerpc

import (
	"context"

	"github.com/trunkline-mq/trunkline/plugins/storage"
	storagepb "github.com/trunkline-mq/trunkline/protocol/pluginpb/storage/v1"
)

var _ storage.Compactor = (*client)(nil)

func (c *client) Scratch(ctx context.Context, r storage.ScratchRequest) (f storage.File, err error) {
	request := &storagepb.ScratchRequest{Partition: partitionToWire(r.Partition), Instance: r.Instance}
	err = call[*storagepb.ScratchRequest, *storagepb.ScratchResponse]{c, methodScratch, c.rpc.Scratch, request}.do(ctx,
		func(ctx context.Context, a *storagepb.ScratchResponse) error {
			if a.GetLend() == 0 {
				return bad("no scratch file")
			}
			f, err = c.receiveFile(ctx, a.GetLend())
			return err
		})
	if err != nil {
		return nil, err
	}
	return f, nil
}

func (s *server) Scratch(ctx context.Context, q *storagepb.ScratchRequest) (*storagepb.ScratchResponse, error) {
	impl, ok := s.impl.(storage.Compactor)
	if !ok {
		return s.UnimplementedStorageServer.Scratch(ctx, q)
	}
	f, err := impl.Scratch(ctx, storage.ScratchRequest{Partition: partitionFromWire(q.GetPartition()), Instance: q.GetInstance()})
	if err != nil {
		return nil, toStatus(err)
	}
	id, err := s.sendFile(f)
	if err != nil {
		return nil, toStatus(err)
	}
	return &storagepb.ScratchResponse{Lend: id}, nil
}

func (c *client) Swap(ctx context.Context, r storage.SwapRequest) error {
	request := &storagepb.SwapRequest{
		Partition: partitionToWire(r.Partition), Instance: r.Instance, Segment: segmentToWire(r.Segment),
		Dev: r.Dev, Ino: r.Ino, Entries: entriesToWire(r.Entries),
	}
	return call[*storagepb.SwapRequest, *storagepb.SwapResponse]{c, methodSwap, c.rpc.Swap, request}.do(ctx,
		func(context.Context, *storagepb.SwapResponse) error { return nil })
}

func (s *server) Swap(ctx context.Context, q *storagepb.SwapRequest) (*storagepb.SwapResponse, error) {
	impl, ok := s.impl.(storage.Compactor)
	if !ok {
		return s.UnimplementedStorageServer.Swap(ctx, q)
	}
	err := impl.Swap(ctx, storage.SwapRequest{
		Partition: partitionFromWire(q.GetPartition()), Instance: q.GetInstance(), Segment: segmentFromWire(q.GetSegment()),
		Dev: q.GetDev(), Ino: q.GetIno(), Entries: entriesFromWire(q.GetEntries()),
	})
	if err != nil {
		return nil, toStatus(err)
	}
	return &storagepb.SwapResponse{}, nil
}
