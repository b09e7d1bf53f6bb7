// Package launch is the boundary between a server and the way in which its plugins run. The program runs them as child
// processes, with Processes. Tests of whole clusters run them inside their own process.
package launch

import (
	"context"
	"net"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/partitioning"
	"github.com/trunkline-mq/trunkline/plugins/auth"
	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/plugins/host"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/objects"
	"github.com/trunkline-mq/trunkline/plugins/partitioner"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// The kinds of plugins.
const (
	KindStorage     = "storage"
	KindPartitioner = "partitioner"
	KindMetadata    = "metadata"
	KindBridge      = "bridge"
	KindObjects     = "objects"
	KindAuth        = "auth"
)

// Launcher runs the plugins of one data directory.
type Launcher interface {
	// Supervise returns a supervisor that has not started its plugin yet.
	Supervise(spec Spec, o host.Options) Supervisor
	// Listen opens the Unix socket at which bridges reach their server. Only the server's own account can connect.
	Listen() (net.Listener, error)
	// Close is called when all supervisors have ended and the socket is closed.
	Close() error
}

// Supervisor keeps one plugin running. host.Supervisor documents the methods.
type Supervisor interface {
	Start(ctx context.Context) error
	Run(ctx context.Context) error
	Reload(ctx context.Context) error
	Status() host.Status
	Unfit() bool
	Blame(err error)
}

// Spec describes a plugin. host.Spec documents the fields.
type Spec struct {
	Kind, Name string
	Config     []byte
	Executable func() (*host.Executable, error) // nil: the plugin is part of the server's program
	Slot       int
	Overlap    bool
	OnUp       func(ctx context.Context, inst *Instance) error
	OnDown     func(inst *Instance, err error)
	OnFault    func(err error) // may be nil
	// Stretch may lengthen the time limit of a call of a metadata plugin. It may be nil.
	Stretch func(usual time.Duration) time.Duration
}

// Instance is one run of a plugin. Of the contracts, it has only that of its kind.
type Instance struct {
	Storage     storage.Plugin
	Metadata    metadata.Store
	Voting      metadata.Voting // its calls fail unless the metadata plugin implements them
	Partitioner Partitioner
	Objects     objects.Store
	Auth        auth.Authenticator // may also be an auth.Redeemer
	Bridge      func(ctx context.Context) (bridge.Status, error)

	Executable *host.Executable // of a third party's plugin
	SocketDir  string
	StartTime  time.Duration // shortest start of this process and its predecessors
	PID        func() int
	Kill       func(reason error) // does not wait; the supervisor starts a successor
}

// Partitioner is the client of a partitioner plugin. partitionerrpc.Client documents the methods.
type Partitioner interface {
	Describe(ctx context.Context) (partitioner.Description, error)
	PlanWith(ctx context.Context, s partitioning.Settings, r partitioner.PlanRequest) (partition.Plan, error)
	AssignWith(ctx context.Context, limit time.Duration, s partitioning.Settings, r partitioner.AssignRequest, to []partition.ID) error
	Close() error
}
