package trunkline

import (
	"context"
	"fmt"
)

// Bridge is the server's description of a bridge to another messaging system, in the protocol's JSON.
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
type BridgeFlow struct {
	Direction   string  `json:"direction"` // "import" or "export"
	From        string  `json:"from"`
	To          string  `json:"to"`
	Group       string  `json:"group,omitempty"` // consumer group with the position of an export
	State       string  `json:"state"`
	Since       string  `json:"since,omitempty"` // start of the state
	LastError   string  `json:"last_error,omitempty"`
	LastErrorAt string  `json:"last_error_at,omitempty"`
	Messages    int64   `json:"messages"` // copied and acknowledged messages
	Bytes       int64   `json:"bytes"`    // size of their payloads
	Rate        float64 `json:"rate"`     // messages per second in the last seconds
	Lag         int64   `json:"lag"`      // messages that wait to be copied; -1: unknown
	Looped      int64   `json:"looped"`   // messages that were not copied, because they had passed this bridge before
	Dropped     int64   `json:"dropped"`  // messages of core subjects that were lost
	Restarts    int64   `json:"restarts"` // attempts after the first one
	GivenUp     int64   `json:"given_up"` // messages that can never be copied, and were stored as dead letters
}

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
