package pluginpool

import (
	"context"
	"io"

	"github.com/trunkline-mq/trunkline/plugins/objects"
)

// Objects is the object store of a broker, across the processes of its plugin.
type Objects struct{ optional }

// NewObjects returns a store for Options.Objects. config is that of a shipped plugin.
func NewObjects(name string, config []byte) *Objects {
	return &Objects{optional{pluginID: pluginID{KindObjects, name}, config: config}}
}

// Put implements objects.Store.
func (o *Objects) Put(ctx context.Context, upload objects.Upload) (objects.Version, error) {
	inst, err := o.instance(ctx)
	if err != nil {
		return "", err
	}
	return inst.Objects.Put(ctx, upload)
}

// Get implements objects.Store.
func (o *Objects) Get(ctx context.Context, key string, from, length int64) (io.ReadCloser, objects.Info, error) {
	inst, err := o.instance(ctx)
	if err != nil {
		return nil, objects.Info{}, err
	}
	return inst.Objects.Get(ctx, key, from, length)
}

// List implements objects.Store.
func (o *Objects) List(ctx context.Context, prefix, after string, limit int) ([]objects.Info, error) {
	inst, err := o.instance(ctx)
	if err != nil {
		return nil, err
	}
	return inst.Objects.List(ctx, prefix, after, limit)
}

// Delete implements objects.Store.
func (o *Objects) Delete(ctx context.Context, key string) error {
	inst, err := o.instance(ctx)
	if err != nil {
		return err
	}
	return inst.Objects.Delete(ctx, key)
}
