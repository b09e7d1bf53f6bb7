package transport

import (
	"context"
	"net"
)

// Dialer opens connections to other brokers. *net.Dialer is one.
type Dialer interface {
	DialContext(ctx context.Context, network, address string) (net.Conn, error)
}
