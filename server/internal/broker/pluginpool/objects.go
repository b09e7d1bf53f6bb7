package pluginpool

import (
	"context"
	"fmt"
	"io"

	"github.com/trunkline-mq/trunkline/plugins/host"
	"github.com/trunkline-mq/trunkline/plugins/objects"
	"github.com/trunkline-mq/trunkline/server/internal/broker/launch"
)

// Objects is the object store of a broker, across the processes of its plugin. Calls wait for a process that is starting,
// and fail at once after a failed start. The pool neither waits for this plugin, nor ends it because of a slow call.
type Objects struct {
	runner
	name   string
	config []byte
	inst   current[*launch.Instance]
}

// NewObjects returns a store for Options.Objects. config is that of a shipped plugin.
func NewObjects(name string, config []byte) *Objects { return &Objects{name: name, config: config} }

// attach prepares the runner.
func (o *Objects) attach(p *Pool) {
	spec := launch.Spec{
		Config: o.config, Overlap: true, OnFault: o.inst.setFault,
		OnUp: func(_ context.Context, inst *launch.Instance) error {
			o.inst.set(inst)
			return nil
		},
		OnDown: func(inst *launch.Instance, _ error) {
			if newest, _ := o.inst.now(); newest == inst {
				o.inst.clear()
			}
		},
	}
	o.runner = runner{
		log: p.log.With("kind", KindObjects, "name", o.name), reloads: make(chan chan<- error), setFault: o.inst.setFault,
		newSupervisor: func() launch.Supervisor { return p.newSupervisor(KindObjects, o.name, spec) },
		supervise: func(ctx context.Context, sup launch.Supervisor) error {
			defer o.inst.setFault(host.ErrStopped)
			return sup.Run(ctx)
		},
	}
	o.renew()
}

func (o *Objects) store(ctx context.Context) (objects.Store, error) {
	inst, err := o.inst.get(ctx)
	if err != nil {
		return nil, fmt.Errorf("the plugin %s/%s does not run: %w", KindObjects, o.name, err)
	}
	return inst.Objects, nil
}

// Put implements objects.Store.
func (o *Objects) Put(ctx context.Context, upload objects.Upload) (objects.Version, error) {
	store, err := o.store(ctx)
	if err != nil {
		return "", err
	}
	return store.Put(ctx, upload)
}

// Get implements objects.Store.
func (o *Objects) Get(ctx context.Context, key string, from, length int64) (io.ReadCloser, objects.Info, error) {
	store, err := o.store(ctx)
	if err != nil {
		return nil, objects.Info{}, err
	}
	return store.Get(ctx, key, from, length)
}

// List implements objects.Store.
func (o *Objects) List(ctx context.Context, prefix, after string, limit int) ([]objects.Info, error) {
	store, err := o.store(ctx)
	if err != nil {
		return nil, err
	}
	return store.List(ctx, prefix, after, limit)
}

// Delete implements objects.Store.
func (o *Objects) Delete(ctx context.Context, key string) error {
	store, err := o.store(ctx)
	if err != nil {
		return err
	}
	return store.Delete(ctx, key)
}
