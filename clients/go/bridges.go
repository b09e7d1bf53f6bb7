package trunkline

import (
	"context"
	"fmt"

	"github.com/trunkline-mq/trunkline/protocol/answer"
)

// Bridge is the server's description of a bridge to another messaging system.
type Bridge = answer.Bridge

// BridgeFlow describes one import or export of a Bridge. The counters begin at 0 with each start of the bridge.
type BridgeFlow = answer.BridgeFlow

// Bridges lists the server's bridges.
func (c *Client) Bridges(ctx context.Context) ([]Bridge, error) {
	var list answer.Bridges
	if err := c.callJSON(ctx, "BRIDGE LIST", &list); err != nil {
		return nil, fmt.Errorf("list bridges: %w", err)
	}
	return list.Bridges, nil
}

// BridgeInfo describes one bridge. It returns ErrNotFound if the bridge does not exist.
func (c *Client) BridgeInfo(ctx context.Context, name string) (*Bridge, error) {
	if err := checkField("bridge name", name); err != nil {
		return nil, err
	}
	b := new(Bridge)
	if err := c.callJSON(ctx, "BRIDGE INFO "+name, b); err != nil {
		return nil, fmt.Errorf("bridge %s: %w", name, err)
	}
	return b, nil
}
