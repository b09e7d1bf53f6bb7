package broker

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// besideOne is a cluster whose other broker gives the same answer to all commands.
type besideOne struct {
	Cluster
	answer error
}

func (besideOne) Self() catalog.BrokerIncarnation { return catalog.BrokerIncarnation{Broker: 1} }

func (besideOne) ClusterState() ClusterState {
	return ClusterState{Members: []Member{{LiveBroker: catalog.LiveBroker{ID: 2}, Registered: true}}}
}

func (c besideOne) Ask(context.Context, int32, []byte, any) error { return c.answer }

func TestRestoreNeedsAllBrokersToSupportIt(t *testing.T) {
	for _, c := range []struct {
		name         string
		answer, want error
	}{
		{"same version", nil, nil},
		{"older version", errcode.New(errcode.NotSupported, "unknown command", ""), errcode.Of(errcode.NotSupported)},
		{"no answer", io.EOF, errcode.Of(errcode.StorageUnavailable)},
	} {
		restores := &Restores{peers: &Peers{cluster: besideOne{answer: c.answer}}}
		if err := restores.CheckBrokers(t.Context()); !errors.Is(err, c.want) || err != nil && !strings.Contains(err.Error(), "broker 2") {
			t.Errorf("%s: got %v", c.name, err)
		}
	}
}
