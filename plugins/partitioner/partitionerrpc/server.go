package partitionerrpc

import (
	"context"
	"errors"
	"fmt"
	"io"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/trunkline-mq/trunkline/internal/system/iolock"
	"github.com/trunkline-mq/trunkline/plugins/internal/rpcerror"
	"github.com/trunkline-mq/trunkline/plugins/partitioner"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	partitionerpb "github.com/trunkline-mq/trunkline/protocol/pluginpb/partitioner/v1"
)

// Register offers impl on s.
func Register(s grpc.ServiceRegistrar, impl partitioner.Partitioner) {
	partitionerpb.RegisterPartitionerServer(s, &service{impl: impl})
}

type service struct {
	partitionerpb.UnimplementedPartitionerServer
	impl        partitioner.Partitioner
	configured  cache
	configuring iolock.Mutex
}

func (s *service) Describe(ctx context.Context, _ *partitionerpb.DescribeRequest) (*partitionerpb.DescribeResponse, error) {
	d, err := s.impl.Describe(ctx)
	if err != nil {
		return nil, toStatus(err)
	}
	return &partitionerpb.DescribeResponse{Name: d.Name, Version: d.Version}, nil
}

func (s *service) Plan(ctx context.Context, r *partitionerpb.PlanRequest) (*partitionerpb.PlanResponse, error) {
	impl := s.partitionerFor(r.GetSettingsId())
	if impl == nil {
		return &partitionerpb.PlanResponse{}, nil
	}
	p, err := impl.Plan(ctx, partitioner.PlanRequest{Topic: r.GetTopic(), Partitions: r.GetPartitions()})
	if err != nil {
		return nil, toStatus(err)
	}
	return &partitionerpb.PlanResponse{Kind: p.Kind, Partitions: p.Partitions, SettingsId: r.GetSettingsId()}, nil
}

// Assign answers request after request. The implementation may be called by many streams at once, but by one of them
// for one write at a time.
func (s *service) Assign(stream grpc.BidiStreamingServer[partitionerpb.AssignRequest, partitionerpb.AssignResponse]) error {
	var to []partition.ID
	resp := &partitionerpb.AssignResponse{} // Send does not keep it
	for {
		req, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		*resp = partitionerpb.AssignResponse{Id: req.GetId(), Partitions: resp.Partitions[:0]}
		switch impl := s.partitionerFor(req.GetSettingsId()).(type) {
		case nil: // the response asks for the settings
		case partitioner.Assigner:
			resp.SettingsId = req.GetSettingsId()
			to, err = assignTo(stream.Context(), impl, req, to)
			setOutcome(resp, to, err)
		default:
			return status.Error(codes.Unimplemented, "this partitioner states its plans and is not called")
		}
		if err := stream.Send(resp); err != nil {
			return err
		}
	}
}

func setOutcome(resp *partitionerpb.AssignResponse, to []partition.ID, err error) {
	if err != nil {
		resp.Error = rpcerror.Bounded(err.Error())
		resp.Late = errors.Is(err, context.DeadlineExceeded)
		return
	}
	for _, p := range to {
		resp.Partitions = append(resp.Partitions, uint32(p))
	}
}

// assignTo asks impl for one request, in the memory of the one before.
func assignTo(ctx context.Context, impl partitioner.Assigner, req *partitionerpb.AssignRequest, to []partition.ID) ([]partition.ID, error) {
	keys := &partition.Keys{Blob: req.GetKeys(), Lengths: req.GetLengths()}
	sum := uint64(0)
	for _, n := range keys.Lengths {
		sum += uint64(n)
	}
	if sum != uint64(len(keys.Blob)) || req.GetPartitions() < 1 || req.GetPartitions() > partition.CountMax {
		return to, fmt.Errorf("request of %d keys of %d bytes in %d bytes, for %d partitions", keys.Len(), sum, len(keys.Blob), req.GetPartitions())
	}
	if cap(to) < keys.Len() {
		to = make([]partition.ID, keys.Len())
	}
	to = to[:keys.Len()]
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return to, impl.Assign(ctx, partitioner.AssignRequest{Topic: req.GetTopic(), Partitions: req.GetPartitions(), Keys: keys}, to)
}
