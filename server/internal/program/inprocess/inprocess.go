// Package inprocess runs included plugins inside the server's process. A server with --ephemeral does so because it starts
// faster, and tests of whole clusters do so because they use a fake clock.
package inprocess

import (
	"log/slog"

	"github.com/trunkline-mq/trunkline/plugins/partitioner/declarative"
	"github.com/trunkline-mq/trunkline/plugins/partitioner/jump"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/server/internal/broker/launch"
)

// Opener starts a plugin, and puts its contract into inst.
type Opener func(spec launch.Spec, inst *launch.Instance, log *slog.Logger) (stop func() error, _ error)

// Store is an included storage plugin.
type Store interface {
	storage.Plugin
	Stop() error
}

// AttachStore puts a store into inst.
func AttachStore(inst *launch.Instance, store Store) (stop func() error) {
	client := &storeClient{store: store}
	inst.Storage = client
	return client.stop
}

// AttachPartitioner puts the included partitioner with a name into inst.
func AttachPartitioner(inst *launch.Instance, name string) (stop func() error) {
	inst.Partitioner = launch.DirectPartitioner{Partitioner: jump.New()}
	if planner, ok := declarative.New(name); ok {
		inst.Partitioner = launch.DirectPartitioner{Partitioner: planner}
	}
	return inst.Partitioner.Close
}
