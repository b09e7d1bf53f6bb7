package storagerpc

import (
	"context"

	"github.com/trunkline-mq/trunkline/plugins/storage"
	storagepb "github.com/trunkline-mq/trunkline/protocol/pluginpb/storage/v1"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

var _ storage.Replicator = (*client)(nil)

func (c *client) Begin(ctx context.Context, r storage.BeginRequest) (epochs []storage.EpochStart, err error) {
	request := &storagepb.BeginRequest{
		Partition: partitionToWire(r.Partition), Instance: r.Instance, Lease: uint64(r.Lease), Epoch: int32(r.Epoch), Next: int64(r.Next),
	}
	err = call[*storagepb.BeginRequest, *storagepb.BeginResponse]{c, methodBegin, c.rpc.Begin, request}.do(ctx,
		func(_ context.Context, a *storagepb.BeginResponse) error {
			epochs = epochsFromWire(a.GetEpochs())
			if n := len(epochs); n == 0 || epochs[n-1].Epoch != r.Epoch {
				return bad("the epoch checkpoint does not end with leader epoch %d", r.Epoch)
			}
			return checkEpochs(epochs, r.Next)
		})
	if err != nil {
		return nil, err
	}
	return epochs, nil
}

func (s *server) Begin(ctx context.Context, q *storagepb.BeginRequest) (*storagepb.BeginResponse, error) {
	impl, ok := s.impl.(storage.Replicator)
	if !ok {
		return s.UnimplementedStorageServer.Begin(ctx, q)
	}
	epochs, err := impl.Begin(ctx, storage.BeginRequest{
		Partition: partitionFromWire(q.GetPartition()), Instance: q.GetInstance(), Lease: storage.LeaseEpoch(q.GetLease()),
		Epoch: record.Epoch(q.GetEpoch()), Next: record.Offset(q.GetNext()),
	})
	if err != nil {
		return nil, toStatus(err)
	}
	return &storagepb.BeginResponse{Epochs: epochsToWire(epochs)}, nil
}

func (c *client) Mend(ctx context.Context, r storage.MendRequest) (f storage.File, err error) {
	request := &storagepb.MendRequest{Partition: partitionToWire(r.Partition), Instance: r.Instance, Segment: segmentToWire(r.Segment)}
	err = call[*storagepb.MendRequest, *storagepb.MendResponse]{c, methodMend, c.rpc.Mend, request}.do(ctx,
		func(ctx context.Context, a *storagepb.MendResponse) error {
			if a.GetLend() == 0 {
				return bad("a segment to mend without a file")
			}
			f, err = c.receiveFile(ctx, a.GetLend())
			return err
		})
	if err != nil {
		return nil, err
	}
	return f, nil
}

func (s *server) Mend(ctx context.Context, q *storagepb.MendRequest) (*storagepb.MendResponse, error) {
	impl, ok := s.impl.(storage.Replicator)
	if !ok {
		return s.UnimplementedStorageServer.Mend(ctx, q)
	}
	f, err := impl.Mend(ctx, storage.MendRequest{
		Partition: partitionFromWire(q.GetPartition()), Instance: q.GetInstance(), Segment: segmentFromWire(q.GetSegment()),
	})
	if err != nil {
		return nil, toStatus(err)
	}
	id, err := s.sendFile(f)
	if err != nil {
		return nil, toStatus(err)
	}
	return &storagepb.MendResponse{Lend: id}, nil
}

// checkEpochs checks the epoch checkpoint of a log that ends at next.
func checkEpochs(epochs []storage.EpochStart, next record.Offset) error {
	last := storage.EpochStart{Epoch: -1, Start: -1}
	for _, e := range epochs {
		if e.Epoch <= last.Epoch || e.Start <= last.Start || e.Start > next {
			return bad("leader epoch %d at offset %d follows %d at %d in a log that ends at %d", e.Epoch, e.Start, last.Epoch, last.Start, next)
		}
		last = e
	}
	return nil
}

func epochsToWire(epochs []storage.EpochStart) (w []*storagepb.EpochStart) {
	for _, e := range epochs {
		w = append(w, &storagepb.EpochStart{Epoch: int32(e.Epoch), Start: int64(e.Start)})
	}
	return w
}

func epochsFromWire(w []*storagepb.EpochStart) (epochs []storage.EpochStart) {
	for _, e := range w {
		epochs = append(epochs, storage.EpochStart{Epoch: record.Epoch(e.GetEpoch()), Start: record.Offset(e.GetStart())})
	}
	return epochs
}
