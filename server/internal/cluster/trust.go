package cluster

import (
	"context"
	"net"

	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/peer"
)

// Secrets are those that brokers prove to each other.
type Secrets struct {
	Current  []byte // nil: the one in the metadata
	Changing bool   // Old is accepted too
	Old      []byte // nil: the one in the metadata
}

// list returns the accepted secrets, the current one first.
func (s Secrets) list(stored []byte) [][]byte {
	all := [][]byte{s.Current}
	if s.Changing {
		all = append(all, s.Old)
	}
	for i := range all {
		if all[i] == nil {
			all[i] = stored
		}
	}
	return all
}

func (n *Node) trust() peer.Trust {
	return peer.Trust{Secrets: n.secrets, TLS: n.opt.TLS, LevelMin: broker.LevelMin}
}

// Adopt serves a connection from another broker, see peer.Mesh. It returns a relay that has passed the handshake, which
// the caller serves, and otherwise nil.
func (n *Node) Adopt(nc net.Conn, args []byte) (relay net.Conn) {
	switch {
	case peer.IsForRelay(args):
		return n.mesh.AcceptRelay(nc, args)
	case peer.IsForReplication(args):
		n.fetches.Adopt(nc, args)
	default:
		n.mesh.Adopt(nc, args)
	}
	return nil
}

// DialRelay returns a connection to another broker for the commands of a client.
func (n *Node) DialRelay(ctx context.Context, id int32, address string) (net.Conn, error) {
	return n.mesh.DialRelay(ctx, id, address)
}
