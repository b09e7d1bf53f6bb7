package pluginpool

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline-mq/trunkline/internal/system/fairtimeout"
	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/broker/launch"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// shippedStores are the stores in the server's own binary. The default one always runs; others start with the first
// topic that needs them.
func shippedStores() []string { return []string{"archive", catalog.DefaultStore, memoryStore} }

// memoryStore gets its memory limit in its configuration.
const memoryStore = "memory"

const (
	// adoptTimeout limits the time in which a new process takes over the open partitions. Usually no log is scanned,
	// but after a fence every log is recovered from disk.
	adoptTimeout = 10 * time.Minute
	// storeTimeout is how long a topic waits for a store that has not been up yet.
	storeTimeout = 10 * time.Second
)

// store is one storage plugin with its engine.
type store struct {
	runner
	name   string
	pool   *Pool
	engine current[Engine] // set after the first successful start, and never removed
	inst   current[*launch.Instance]
}

// KnownStore returns an error if no store has that name.
func (p *Pool) KnownStore(name string) *errcode.Error { return p.known(KindStorage, "store", name) }

// store returns the store with this name, and starts it if needed. It does not wait for the start.
func (p *Pool) store(name string) (*store, *errcode.Error) {
	if err := p.KnownStore(name); err != nil {
		return nil, err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	s := p.stores[name]
	if s == nil {
		s = p.newStoreLocked(name)
		p.spawn(s.run)
	}
	return s, nil
}

func (p *Pool) newStoreLocked(name string) *store {
	s := &store{name: name, pool: p}
	s.runner = runner{
		log: p.log.With("kind", KindStorage, "name", name), newSupervisor: s.newSupervisor, supervise: s.superviseEngine,
		reloads: make(chan chan<- error), setFault: s.engine.setFault,
	}
	s.renew()
	p.stores[name] = s
	return s
}

// Engine returns the engine of a store. If the store has never been up, it is started and waited for.
func (p *Pool) Engine(ctx context.Context, name string) (Engine, error) {
	s, fault := p.store(name)
	if fault != nil {
		return nil, fault
	}
	e, err := s.get(ctx)
	if err != nil {
		return nil, errcode.Wrap(errcode.StorageUnavailable, err, fmt.Sprintf("the storage plugin %s does not run: %v", name, err),
			advice(err, KindStorage, name, "see the server's log"))
	}
	return e, nil
}

// WithStoreTimeout returns a context that ends when the default store has had a time limit. The limit is stretched on a
// slow machine, and does not include waits for a CPU. The caller must call the function.
func (p *Pool) WithStoreTimeout(ctx context.Context, usual time.Duration) (context.Context, func()) {
	s, _ := p.store(catalog.DefaultStore) // it is always known
	pid := func() int {
		if inst, ok := s.inst.now(); ok {
			return inst.PID()
		}
		return 0
	}
	return fairtimeout.WithTimeout(ctx, pid, p.Stretch(usual), context.DeadlineExceeded)
}

// ErrStarting means that a store is being started.
var ErrStarting = errors.New("the storage plugin is being started")

// RunningEngine returns the engine of a store whose plugin runs now. Otherwise it returns why it does not run, or
// ErrStarting.
func (p *Pool) RunningEngine(name string) (Engine, error) {
	s, fault := p.store(name)
	if fault != nil {
		return nil, fault
	}
	e, ok := s.engine.now()
	if !ok {
		return nil, s.startError(ErrStarting)
	}
	if _, ok := s.inst.now(); !ok {
		return nil, ErrStarting
	}
	return e, nil
}

// StoreRuns reports whether the plugin of a store runs. It does not start it.
func (p *Pool) StoreRuns(name string) bool {
	p.mu.Lock()
	s := p.stores[name]
	p.mu.Unlock()
	if s == nil {
		return false
	}
	_, up := s.inst.now()
	return up
}

// get waits for the first successful start of the plugin. After a failed start it returns the error at once.
func (s *store) get(ctx context.Context) (Engine, error) {
	if e, ok := s.engine.now(); ok {
		return e, nil
	}
	if fault := s.startError(nil); fault != nil {
		return nil, fault
	}
	ctx, cancel := context.WithTimeout(ctx, s.pool.Stretch(storeTimeout))
	defer cancel()
	e, err := s.engine.get(ctx)
	if err != nil {
		err = s.startError(err)
	}
	return e, err
}

// config returns the configuration of a shipped store.
func (s *store) config() []byte {
	o := &s.pool.opt
	config := map[string]any{"data": o.Data.Path}
	switch s.name {
	case catalog.DefaultStore:
		config["reserve"] = o.Reserve
	case memoryStore:
		config["memory"] = o.Memory
	}
	text, _ := json.Marshal(config) // cannot fail: texts and numbers
	return text
}

// newSupervisor creates a supervisor, which has not started the plugin yet.
func (s *store) newSupervisor() launch.Supervisor {
	return s.pool.newSupervisor(KindStorage, s.name, launch.Spec{
		Config: s.config(),
		OnUp: func(ctx context.Context, inst *launch.Instance) error {
			if s.name == catalog.DefaultStore {
				s.pool.startTime.Store(int64(inst.StartTime))
			}
			ctx, cancel := context.WithTimeout(ctx, s.pool.Stretch(adoptTimeout))
			defer cancel()
			return s.connect(ctx, inst)
		},
		OnDown: func(*launch.Instance, error) {
			s.inst.clear()
			if e, ok := s.engine.now(); ok {
				e.Detach()
			}
		},
	})
}

// connect connects the engine with a new instance.
func (s *store) connect(ctx context.Context, inst *launch.Instance) error {
	plugin := &logdir.Plugin{Store: inst.Storage, Kill: inst.Kill}
	e, known := s.engine.now()
	if !known {
		d, err := describe(ctx, plugin)
		if err != nil {
			return err
		}
		e = s.pool.newEngine(s.name, d)
	}
	if err := e.Attach(ctx, plugin); err != nil {
		if !known {
			err = errors.Join(err, e.Close())
		}
		return err
	}
	s.inst.set(inst)
	s.engine.set(e)
	s.pool.opt.StoreUp(s.name)
	return nil
}

// describe returns the store's properties before it is used.
func describe(ctx context.Context, p *logdir.Plugin) (storage.Description, error) {
	d, err := p.Store.Describe(ctx)
	if err == nil && d.Canary != nil {
		err = d.Canary.Close() // the engine requests the canary again
		d.Canary = nil
	}
	return d, err
}

// superviseEngine supervises a started plugin and its engine until ctx ends.
func (s *store) superviseEngine(ctx context.Context, sup launch.Supervisor) error {
	e, _ := s.engine.now()
	var tasks errgroup.Group
	tasks.Go(func() error { return e.Run(ctx) })
	tasks.Go(func() error { return s.killWhenFenced(ctx, e) })
	return errors.Join(sup.Run(ctx), tasks.Wait())
}

// killWhenFenced kills the plugin when its log directory is fenced, so that its descriptors are closed too.
//
// A directory is fenced after a failed write or sync, because the outcome is unknown then. The plugin's successor
// recovers the logs from disk.
func (s *store) killWhenFenced(ctx context.Context, e Engine) error {
	d, ok := e.(leases)
	if !ok {
		return nil
	}
	for {
		fenced, recovered := d.Fenced(), d.Recovered()
		select {
		case <-ctx.Done():
			return nil
		case <-fenced:
		}
		inst, err := s.inst.get(ctx)
		if err != nil {
			return nil
		}
		inst.Kill(logdir.ErrFenced)
		select {
		case <-ctx.Done():
			return nil
		case <-recovered:
		}
	}
}

// engines returns the engines of the stores that have been up, by name.
func (p *Pool) engines() map[string]Engine {
	p.mu.Lock()
	defer p.mu.Unlock()
	all := make(map[string]Engine, len(p.stores))
	for name, s := range p.stores {
		if e, ok := s.engine.now(); ok {
			all[name] = e
		}
	}
	return all
}

// ErrFull is the cause of the error of Healthy for a full disk.
var ErrFull = errors.New(string(errcode.StorageFull))

// Healthy returns the error of the first store that accepts no records, or nil.
//
// A broker whose disk is full or frozen, or whose log directory is fenced is not ready, because it cannot accept records; etcd and
// JetStream do the same. A single partition that is offline, or a full memory store, does not count, because other
// topics work.
func (p *Pool) Healthy() error {
	all := p.engines()
	for _, name := range slices.Sorted(maps.Keys(all)) {
		err := all[name].Healthy()
		if d, ok := all[name].(leases); ok && err == nil {
			err = d.Frozen()
		}
		var full *logio.FullError
		switch {
		case errors.As(err, &full):
			return fmt.Errorf("%w: the disk of the store %s is full: publishing is refused until there is room, but reading continues (%w)",
				ErrFull, name, full.Err)
		case err != nil:
			return fmt.Errorf("%s: the store %s takes no records: %w", errcode.StorageUnavailable, name, err)
		}
	}
	return nil
}

// CheckRoom returns an error unless the default store has its reserve, and room for records. Healthy reports a full
// disk only after a write has failed.
func (p *Pool) CheckRoom(ctx context.Context) error {
	s, fault := p.store(catalog.DefaultStore)
	if fault != nil {
		return fault
	}
	inst, ok := s.inst.now()
	if !ok {
		return ErrStarting
	}
	ctx, cancel := context.WithTimeout(ctx, p.Stretch(storeTimeout))
	defer cancel()
	err := inst.Storage.Room(ctx)
	if errors.Is(err, storage.ErrFull) {
		return fmt.Errorf("the disk is full; add space, delete other files on it, or lower storage.reserve (%w)", err)
	}
	return err
}
