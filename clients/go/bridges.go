package trunkline

import (
	"context"
	"fmt"

	"github.com/trunkline-mq/trunkline/protocol/answer"
)

// Bridge is the server's description of a bridge to another messaging system, in the protocol's JSON.
//
// It is no alias of answer.Bridge, which also encodes an empty DeadLetter.
type Bridge struct {
	Name  string `json:"name"`
	NATS  string `json:"nats"`            // addresses of the NATS servers
	State string `json:"state"`           // "running", "waiting", "standby", "starting" or "stopped"
	Error string `json:"error,omitempty"` // why the bridge waits
	// Flows contains the imports and exports, in the order of the configuration.
	Flows []BridgeFlow `json:"flows"`
	// DeadLetter is the topic for the messages that the bridge gives up. It exists from the first one on.
	DeadLetter string `json:"dead_letter,omitempty"`
}

// BridgeFlow describes one import or export of a Bridge. The counters begin at 0 with each start of the bridge.
type BridgeFlow = answer.BridgeFlow

// Bridges lists the server's bridges.
func (c *Client) Bridges(ctx context.Context) ([]Bridge, error) {
	var list struct {
		Bridges []Bridge `json:"bridges"`
	}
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
