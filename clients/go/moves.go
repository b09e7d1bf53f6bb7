package trunkline

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/trunkline-mq/trunkline/protocol/answer"
)

// Moves describes moves of replicas between brokers, in the protocol's JSON. They continue without the client.
type Moves = answer.ReplicaMoves

// Move is the move of one partition.
type Move = answer.ReplicaMove

// Obstacle is a partition that prevents a move or a restart.
type Obstacle = answer.Obstacle

// MoveOptions change what a request about moves does.
type MoveOptions struct {
	DryRun     bool // only return the plan
	FewerRacks bool // DrainBroker may put the copies of a partition into fewer racks
}

// Moves returns the pending moves. of is a broker's id, TOPIC/PARTITION, or empty for all.
func (c *Client) Moves(ctx context.Context, of string) (*Moves, error) {
	return c.move(ctx, "MOVES", of, MoveOptions{})
}

// CancelMoves takes pending moves back, and ends the drains that they belong to. For of, see Moves.
func (c *Client) CancelMoves(ctx context.Context, of string, o MoveOptions) (*Moves, error) {
	return c.move(ctx, "CANCEL", of, o)
}

// Rebalance evens out the replicas and leaders of the brokers.
func (c *Client) Rebalance(ctx context.Context, o MoveOptions) (*Moves, error) {
	return c.move(ctx, "REBALANCE", "", o)
}

// DrainBroker moves all replicas away from a broker, which gets no others until UndrainBroker.
func (c *Client) DrainBroker(ctx context.Context, id int32, o MoveOptions) (*Moves, error) {
	return c.move(ctx, "DRAIN", strconv.Itoa(int(id)), o)
}

// UndrainBroker lets a broker have replicas again.
func (c *Client) UndrainBroker(ctx context.Context, id int32, o MoveOptions) (*Moves, error) {
	return c.move(ctx, "UNDRAIN", strconv.Itoa(int(id)), o)
}

// RemoveBroker removes a drained or dead broker for good. It is refused if the broker may have the last copy of a
// partition.
func (c *Client) RemoveBroker(ctx context.Context, id int32, o MoveOptions) (*Moves, error) {
	return c.move(ctx, "REMOVE", strconv.Itoa(int(id)), o)
}

// MovePartition moves the replicas of a partition to some brokers, of which the first leads.
func (c *Client) MovePartition(ctx context.Context, topic string, id PartitionID, to []int32, o MoveOptions) (*Moves, error) {
	brokers := strings.ReplaceAll(strings.Trim(fmt.Sprint(to), "[]"), " ", ",")
	return c.move(ctx, "MOVE to="+brokers, fmt.Sprintf("%s/%d", topic, id), o)
}

func (c *Client) move(ctx context.Context, action, of string, o MoveOptions) (*Moves, error) {
	text := "CLUSTER " + action
	if of != "" {
		if err := checkField("broker or partition", of); err != nil {
			return nil, err
		}
		text += " " + of
	}
	if o.FewerRacks {
		text += " fewer_racks=true"
	}
	if o.DryRun {
		text += " dry_run=true"
	}
	moves := new(Moves)
	if err := c.callJSON(ctx, text, moves); err != nil { // each request can be repeated
		return nil, fmt.Errorf("%s: %w", strings.TrimSpace(strings.ToLower(strings.Fields(action)[0])+" "+of), err)
	}
	return moves, nil
}

// RestartCheck says whether a broker may stop now, in the protocol's JSON.
type RestartCheck = answer.RestartCheck

// CheckRestart asks whether all partitions keep accepting publishes if a broker stops now. With allowOffline, those
// that never have a copy to spare do not count.
func (c *Client) CheckRestart(ctx context.Context, id int32, allowOffline bool) (*RestartCheck, error) {
	check := new(RestartCheck)
	if err := c.callJSON(ctx, fmt.Sprintf("CLUSTER RESTART-CHECK %d allow_offline=%t", id, allowOffline), check); err != nil {
		return nil, fmt.Errorf("check the restart of broker %d: %w", id, err)
	}
	return check, nil
}
