// Package bridgerpc carries the status of a bridge over gRPC, from the bridge's process to the server that runs it.
package bridgerpc

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/grpc"

	"github.com/trunkline-mq/trunkline/plugins/bridge"
	bridgepb "github.com/trunkline-mq/trunkline/protocol/pluginpb/bridge/v1"
)

// Register serves the status of impl on s.
func Register(s grpc.ServiceRegistrar, impl bridge.Bridge) {
	bridgepb.RegisterBridgeServer(s, &service{impl: impl})
}

type service struct {
	bridgepb.UnimplementedBridgeServer
	impl bridge.Bridge
}

func (s *service) Status(context.Context, *bridgepb.StatusRequest) (*bridgepb.StatusResponse, error) {
	st := s.impl.Status()
	resp := &bridgepb.StatusResponse{State: st.State, Error: st.Error, Remote: st.NATS}
	for _, f := range st.Flows {
		resp.Flows = append(resp.Flows, &bridgepb.Flow{
			Direction: f.Direction, From: f.From, To: f.To, State: f.State, Error: f.Error, Since: toMilli(f.Since), ErrorAt: toMilli(f.ErrorAt),
			Messages: f.Messages, Bytes: f.Bytes, Rate: f.Rate, Lag: f.Lag, Looped: f.Looped, Dropped: f.Dropped, GivenUp: f.GivenUp, Restarts: f.Restarts,
		})
	}
	return resp, nil
}

// Status asks the bridge at the other end of cc for its status, until ctx ends.
func Status(ctx context.Context, cc grpc.ClientConnInterface) (bridge.Status, error) {
	resp, err := bridgepb.NewBridgeClient(cc).Status(ctx, &bridgepb.StatusRequest{})
	if err != nil {
		return bridge.Status{}, fmt.Errorf("ask the bridge for its status: %w", err)
	}
	st := bridge.Status{State: resp.GetState(), Error: resp.GetError(), NATS: resp.GetRemote()}
	for _, f := range resp.GetFlows() {
		st.Flows = append(st.Flows, bridge.Flow{
			Direction: f.GetDirection(), From: f.GetFrom(), To: f.GetTo(), State: f.GetState(), Error: f.GetError(), Since: fromMilli(f.GetSince()),
			ErrorAt: fromMilli(f.GetErrorAt()), Messages: f.GetMessages(), Bytes: f.GetBytes(), Rate: f.GetRate(), Lag: f.GetLag(), Looped: f.GetLooped(),
			Dropped: f.GetDropped(), GivenUp: f.GetGivenUp(), Restarts: f.GetRestarts(),
		})
	}
	return st, nil
}

// toMilli returns 0 for no time.
func toMilli(t *time.Time) int64 {
	if t == nil {
		return 0
	}
	return t.UnixMilli()
}

func fromMilli(ms int64) *time.Time {
	if ms == 0 {
		return nil
	}
	return new(time.UnixMilli(ms).UTC())
}
