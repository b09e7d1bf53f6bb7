package nats

import (
	"context"

	natsgo "github.com/nats-io/nats.go"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/plugins/bridge"
)

// Session is one attempt of a task, during which its process holds the task's lock.
type Session struct {
	bridge *Bridge
	flow   *flow
	lock   *lock
}

// StartTask starts a bridge with one flow, which calls run until the bridge is closed. As with imports and exports, only
// one process of a cluster runs the task at a time, and the status shows its last error.
func StartTask(o Options, described bridge.Flow, run func(context.Context, Session) error) *Bridge {
	ctx, cancel := context.WithCancel(context.Background())
	b := newBridge(o)
	b.cancel = cancel
	s := Session{b, newFlow(described.Direction, described.From, described.To, b.log), newLock(b, o.Standalone, o.Config.Name)}
	b.flows = []*flow{s.flow}
	attempt := func(parent context.Context) error {
		ctx, fail := context.WithCancelCause(parent)
		defer fail(nil)
		if err := s.lock.await(ctx, s.flow, fail); err != nil {
			return withCause(ctx, err)
		}
		defer s.lock.release()
		return withCause(ctx, run(ctx, s))
	}
	b.wg.Go(func() { s.flow.run(ctx, attempt) })
	return b
}

// Running reports that the task works.
func (s Session) Running() { s.flow.running() }

// CheckLock returns an error if another process may have taken over the task.
func (s Session) CheckLock() error { return s.lock.check() }

// Dial connects to the Trunkline server.
func (s Session) Dial(ctx context.Context) (*trunkline.Client, error) {
	return s.bridge.dialTrunkline(ctx)
}

// Connect opens a connection to the NATS server of a configuration, which calls fail when it ends or is denied a command.
func Connect(ctx context.Context, o Options, fail func(error)) (*natsgo.Conn, error) {
	return newBridge(o).connectNATS(ctx, "source", fail)
}
