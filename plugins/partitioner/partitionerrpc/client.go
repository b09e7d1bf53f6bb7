// Package partitionerrpc carries the partitioner contract over gRPC. Client is a partitioner.Partitioner, and Register
// serves one. Each call has its own deadline, errors keep their identity, and answers are checked before use. The
// package starts no process and opens no connection.
package partitionerrpc

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc"

	"github.com/trunkline-mq/trunkline/internal/rules/partitioning"
	"github.com/trunkline-mq/trunkline/plugins/partitioner"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	partitionerpb "github.com/trunkline-mq/trunkline/protocol/pluginpb/partitioner/v1"
)

// callTimeout bounds every call: a plan is worked out in memory, so this is for a machine under load.
const callTimeout = 2 * time.Second

// textBytesMax bounds the words a plugin says of itself or of a plan's kind.
const textBytesMax = 80

var (
	// ErrUnavailable says that the plugin could not be reached, or went away during the call.
	ErrUnavailable = errors.New("partitioner plugin is not available")
	// ErrDeadline says that the plugin did not answer in time.
	ErrDeadline = errors.New("partitioner plugin did not answer in time")
	// ErrBadAnswer says that the plugin's answer breaks the contract.
	ErrBadAnswer = errors.New("partitioner plugin gave an answer that breaks the contract")
	// ErrPlugin says that the plugin answered with an error that the contract does not know.
	ErrPlugin = errors.New("partitioner plugin reports")
)

// Client asks a plugin. It is safe for concurrent use.
type Client struct {
	rpc     partitionerpb.PartitionerClient
	timeout time.Duration
	limit   func(usual time.Duration) time.Duration
	assign  *assigner
}

var _ partitioner.Partitioner = (*Client)(nil)

// NewClient returns a client over cc, which stays the caller's. Close ends it.
func NewClient(cc grpc.ClientConnInterface) *Client {
	return NewPacedClient(cc, func(usual time.Duration) time.Duration { return usual })
}

// NewPacedClient is NewClient with deadlines that suit the speed of the machine. For each Describe and Plan, limit receives
// the usual time limit, and returns the limit to use. host.Instance.Limit is such a function.
func NewPacedClient(cc grpc.ClientConnInterface, limit func(usual time.Duration) time.Duration) *Client {
	return &Client{rpc: partitionerpb.NewPartitionerClient(cc), timeout: callTimeout, limit: limit, assign: newAssigner()}
}

// Describe returns the plugin's description.
func (c *Client) Describe(ctx context.Context) (partitioner.Description, error) {
	ctx, cancel := context.WithTimeout(ctx, c.limit(c.timeout))
	defer cancel()
	resp, err := c.rpc.Describe(ctx, &partitionerpb.DescribeRequest{})
	if err != nil {
		return partitioner.Description{}, fromStatus(ctx, "describe", err)
	}
	if resp.GetName() == "" || len(resp.GetName()) > textBytesMax || len(resp.GetVersion()) > textBytesMax {
		return partitioner.Description{}, fmt.Errorf("%w: describe: no name, or a long one", ErrBadAnswer)
	}
	return partitioner.Description{Name: resp.GetName(), Version: resp.GetVersion()}, nil
}

// Plan asks for a topic's plan. Whether this version can evaluate it is for the caller to find out.
func (c *Client) Plan(ctx context.Context, r partitioner.PlanRequest) (partition.Plan, error) {
	return c.PlanWith(ctx, partitioning.Settings{}, r)
}

// PlanWith is Plan for a topic with settings. It returns a *Refusal if the plugin refuses them or would ignore them.
func (c *Client) PlanWith(ctx context.Context, s partitioning.Settings, r partitioner.PlanRequest) (partition.Plan, error) {
	ctx, cancel := context.WithTimeout(ctx, c.limit(c.timeout))
	defer cancel()
	var resp *partitionerpb.PlanResponse
	err := c.withSettings(ctx, s, func() (_ string, err error) {
		resp, err = c.rpc.Plan(ctx, &partitionerpb.PlanRequest{Topic: r.Topic, Partitions: r.Partitions, SettingsId: s.ID()})
		if err != nil {
			return "", fromStatus(ctx, "plan", err)
		}
		return resp.GetSettingsId(), nil
	})
	if err != nil {
		return partition.Plan{}, err
	}
	if resp.GetKind() == "" || len(resp.GetKind()) > textBytesMax {
		return partition.Plan{}, fmt.Errorf("%w: plan of kind %.80q", ErrBadAnswer, resp.GetKind())
	}
	if resp.GetPartitions() != r.Partitions {
		return partition.Plan{}, fmt.Errorf("%w: plan for %d partitions where %d were asked for",
			ErrBadAnswer, resp.GetPartitions(), r.Partitions)
	}
	return partition.Plan{Kind: resp.GetKind(), Partitions: resp.GetPartitions()}, nil
}
