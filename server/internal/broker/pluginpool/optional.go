package pluginpool

import (
	"context"
	"errors"
	"fmt"

	"github.com/trunkline-mq/trunkline/plugins/host"
	"github.com/trunkline-mq/trunkline/server/internal/broker/launch"
)

// optional is the only plugin of a kind without which a broker can run. The pool neither waits for its start, nor ends it
// because of a slow call. A reload starts the new process before it stops the old process.
type optional struct {
	runner
	pluginID
	config []byte // of a shipped plugin
	drain  func() // delays the end of a process that a reload has replaced; may be nil
	inst   current[*launch.Instance]
}

// attach prepares the runner, and adds the plugin to the pool.
func (o *optional) attach(p *Pool) {
	spec := launch.Spec{
		Config: o.config, Overlap: true, OnFault: o.inst.setFault,
		OnUp: func(_ context.Context, inst *launch.Instance) error {
			o.inst.set(inst)
			return nil
		},
		OnDown: func(inst *launch.Instance, cause error) {
			if newest, _ := o.inst.now(); newest == inst {
				o.inst.clear()
			} else if o.drain != nil && errors.Is(cause, host.ErrReloaded) {
				o.drain()
			}
		},
	}
	o.runner = runner{
		log: p.log.With("kind", o.kind, "name", o.name), reloads: make(chan chan<- error), setFault: o.inst.setFault,
		newSupervisor: func() launch.Supervisor { return p.newSupervisor(o.kind, o.name, spec) },
		supervise: func(ctx context.Context, sup launch.Supervisor) error {
			defer o.inst.setFault(host.ErrStopped)
			return sup.Run(ctx)
		},
	}
	o.renew()
	p.optionals = append(p.optionals, o)
}

// instance returns the newest process. It waits for a process that is starting, and fails at once after a failed start.
func (o *optional) instance(ctx context.Context) (*launch.Instance, error) {
	inst, err := o.inst.get(ctx)
	if err != nil {
		return nil, fmt.Errorf("the plugin %s/%s does not run: %w", o.kind, o.name, err)
	}
	return inst, nil
}
