package metadatarpc

import (
	"context"
	"time"

	"google.golang.org/grpc"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	metadatapb "github.com/trunkline-mq/trunkline/protocol/pluginpb/metadata/v1"
)

// NewVotingClient returns a client for a plugin that implements metadata.Voting. Its calls end after two seconds.
func NewVotingClient(cc grpc.ClientConnInterface) metadata.Voting {
	return NewVotingClientTimeout(cc, CallTimeout)
}

// NewVotingClientTimeout works like NewVotingClient, but its calls end after the timeout.
func NewVotingClientTimeout(cc grpc.ClientConnInterface, timeout time.Duration) metadata.Voting {
	return votingClient{metadatapb.NewVotingClient(cc), timeout}
}

type votingClient struct {
	rpc     metadatapb.VotingClient
	timeout time.Duration
}

func (c votingClient) Voters(ctx context.Context, roster metadata.Roster) (voters []metadata.Voter, _ error) {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	resp, err := c.rpc.Voters(ctx, &metadatapb.VotersRequest{Cluster: roster.Cluster, Broker: roster.Self, Removed: roster.Removed, Slow: roster.Slow})
	if err != nil {
		return nil, fromStatus(ctx, "voters", err)
	}
	for _, v := range resp.GetVoters() {
		voters = append(voters, metadata.Voter{Broker: v.GetBroker(), Local: v.GetLocal(), Joining: v.GetJoining(), Running: v.GetRunning()})
	}
	return voters, nil
}

type votingService struct {
	metadatapb.UnimplementedVotingServer
	impl metadata.Voting
}

func (s votingService) Voters(ctx context.Context, r *metadatapb.VotersRequest) (*metadatapb.VotersResponse, error) {
	voters, err := s.impl.Voters(ctx, metadata.Roster{Cluster: r.GetCluster(), Self: r.GetBroker(), Removed: r.GetRemoved(), Slow: r.GetSlow()})
	if err != nil {
		return nil, toStatus(err)
	}
	resp := new(metadatapb.VotersResponse)
	for _, v := range voters {
		resp.Voters = append(resp.Voters, &metadatapb.Voter{Broker: v.Broker, Local: v.Local, Joining: v.Joining, Running: v.Running})
	}
	return resp, nil
}
