package doctor

import (
	"fmt"
	"net"
	"slices"

	"github.com/trunkline-mq/trunkline/protocol/answer"
)

// examineWebSocket finds brokers to which the WebSocket clients of other brokers cannot change.
func examineWebSocket(c *answer.Cluster) (all []Fault) {
	hasPort := func(b answer.ClusterBroker) bool { return b.WebSocket != "" }
	if len(c.Brokers) < 2 || !slices.ContainsFunc(c.Brokers, hasPort) {
		return nil
	}
	for _, b := range c.Brokers {
		host, _, _ := net.SplitHostPort(b.WebSocket)
		switch {
		case b.State != answer.StateRunning:
		case !hasPort(b):
			all = append(all, Fault{
				false, fmt.Sprintf("broker %d has no WebSocket port, so such clients cannot fail over to it", b.ID),
				"set its websocket.listen, and restart it",
			})
		case isLoopback(host) && b.Host != "" && !isLoopback(b.Host):
			all = append(all, Fault{
				false, fmt.Sprintf("broker %d sends WebSocket clients to %s, which only its own machine reaches", b.ID, b.WebSocket),
				"set its websocket.advertise",
			})
		}
	}
	return all
}
