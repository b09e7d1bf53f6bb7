package pluginpool

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/partitioning"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/internal/system/fairtimeout"
	"github.com/trunkline-mq/trunkline/plugins/partitioner"
	"github.com/trunkline-mq/trunkline/plugins/partitioner/partitionerrpc"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/broker/launch"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// DefaultPartitioner is used by topics that name none. Its plugin always runs; others start with the first topic that
// needs them.
const DefaultPartitioner = "murmur2"

// shippedPartitioners returns the names of the partitioners in the server's own binary.
func shippedPartitioners() []string {
	return []string{"crc32", "fnv1a", "jump", DefaultPartitioner, "roundrobin", "sticky"}
}

// Partitioner is a partitioner plugin with one configuration.
type Partitioner struct {
	runner
	name    string
	config  configuration
	slot    int // see launch.Spec
	pool    *Pool
	process slot
	current current[*partitionerInstance]
	failure atomic.Pointer[error] // why the last start has failed; nil: it has not

	neededAt  time.Time     // when it was last handed out; guarded by Pool.mu
	isRefused bool          // a reload has started it, and no reload has succeeded; guarded by Pool.mu
	reloading atomic.Int32  // the number of reloads in progress
	stopped   chan struct{} // closed when the pool has dropped it

	instancesMu sync.Mutex
	instances   []*partitionerInstance // processes in use: one, and two during a reload
}

// Process is one process of a partitioner.
type Process struct {
	Digests catalog.Digests
	// FormerConfigs has the digests of the same configuration under earlier cluster secrets.
	FormerConfigs []string
	// Plan requests a plan.
	Plan func(ctx context.Context, s partitioning.Settings, r partitioner.PlanRequest) (partition.Plan, error)
	// Assign stores the partition of the i-th key in to[i]. It waits for the answer until a time, and at least briefly.
	Assign func(ctx context.Context, until time.Time, s partitioning.Settings, r partitioner.AssignRequest, to []partition.ID) error
}

// HasConfigOf reports whether the process has the configuration of a topic with a reference, which may be zero.
func (p *Process) HasConfigOf(reference catalog.Digests) bool {
	digest := ConfigOf(reference)
	return digest == AnyConfig || digest == p.Digests.Config || slices.Contains(p.FormerConfigs, digest)
}

// partitionerInstance is a running process of a partitioner.
type partitionerInstance struct {
	Process
	inst     *launch.Instance
	gone     chan struct{} // closed when it is not the current one any more
	answers  atomic.Int64
	timeouts atomic.Int32 // calls in a row that were not answered in time
}

// newPartitionerLocked adds a partitioner that does not run yet. The first one of a name is listed.
func (p *Pool) newPartitionerLocked(name string, config configuration) *Partitioner {
	one := &Partitioner{name: name, config: config, pool: p, stopped: make(chan struct{})}
	p.partitioners.all = append(p.partitioners.all, one)
	if p.partitioners.listed[name] == nil {
		p.listLocked(one)
	}
	if !IsShipped(KindPartitioner, name) {
		p.partitioners.slots++
		one.slot = p.partitioners.slots
	}
	one.runner = runner{
		log: p.log.With("kind", KindPartitioner, "name", name), newSupervisor: one.newSupervisor, reloads: make(chan chan<- error),
		setFault:  one.setFault,
		supervise: func(ctx context.Context, sup launch.Supervisor) error { return sup.Run(ctx) },
	}
	one.renew()
	return one
}

// runUntilStopped runs the plugin until ctx ends or the pool drops the partitioner.
func (p *Partitioner) runUntilStopped(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	var watcher sync.WaitGroup
	defer watcher.Wait()
	defer cancel()
	watcher.Go(func() {
		select {
		case <-p.stopped:
			cancel()
		case <-ctx.Done():
		}
	})
	return p.run(ctx)
}

// newSupervisor creates a supervisor, which has not started the plugin yet.
func (p *Partitioner) newSupervisor() launch.Supervisor {
	return p.pool.supervise(launch.Spec{
		Kind: KindPartitioner, Name: p.name, Config: p.config.text, Slot: p.slot,
		OnUp: func(ctx context.Context, inst *launch.Instance) error {
			up := &partitionerInstance{inst: inst, gone: make(chan struct{})}
			up.Process = Process{FormerConfigs: p.config.digests[1:], Plan: inst.Partitioner.PlanWith, Assign: up.assign}
			up.Digests = catalog.Digests{File: "included"}
			if exe := inst.Executable; exe != nil {
				up.Digests = catalog.Digests{File: exe.SHA256, Config: p.Config()}
			}
			_, err := up.inst.Partitioner.Describe(ctx)
			if old, replaces := p.current.now(); replaces && err == nil {
				err = p.pool.opt.Vet(ctx, p.name, &old.Process, &up.Process)
			}
			if err != nil {
				return errors.Join(err, up.inst.Partitioner.Close())
			}
			p.instancesMu.Lock()
			p.instances = append(p.instances, up)
			p.instancesMu.Unlock()
			p.failure.Store(nil)
			p.current.set(up)
			return nil
		},
		Overlap: true,
		OnDown:  p.down,
		OnFault: p.setFault,
	}, &p.process)
}

// setFault makes calls fail at once. With nil they wait for the next attempt.
func (p *Partitioner) setFault(fault error) {
	if fault != nil {
		p.failure.Store(&fault)
	}
	p.current.setFault(fault)
}

// down closes the client of an instance that has ended or was replaced. Its pending calls are repeated at the
// successor.
func (p *Partitioner) down(inst *launch.Instance, _ error) {
	p.instancesMu.Lock()
	i := slices.IndexFunc(p.instances, func(up *partitionerInstance) bool { return up.inst == inst })
	gone := p.instances[i] // OnDown is called once for each instance that came up
	p.instances = slices.Delete(p.instances, i, i+1)
	rest := p.instances
	p.instancesMu.Unlock()
	if len(rest) > 0 {
		p.current.set(rest[len(rest)-1])
	} else {
		p.current.clear()
	}
	close(gone.gone)
	_ = gone.inst.Partitioner.Close() // never fails
}

const (
	// crashesMax is how often a call is repeated after the end of a process. A key may be what ends it.
	crashesMax = 2
	// latePause is the pause after the plugin has reported that its time has run out.
	latePause = 10 * time.Millisecond
)

// Call calls f with the running process. Until a time, it waits for a process that is starting, and calls f again if
// the process was late, replaced or has ended. After a failed start it returns the reason at once.
func (p *Partitioner) Call(ctx context.Context, until time.Time, f func(*Process) error) error {
	return p.call(ctx, until, func(up *partitionerInstance) error { return f(&up.Process) })
}

func (p *Partitioner) call(ctx context.Context, until time.Time, f func(*partitionerInstance) error) error {
	for crashes := 0; ; {
		up, err := p.await(ctx, until)
		if err != nil {
			return err
		}
		switch err = f(up); {
		case errors.Is(err, partitionerrpc.ErrUnavailable):
			select {
			case <-up.gone:
			case <-time.After(time.Until(until)):
			case <-ctx.Done():
			}
			if next, runs := p.current.now(); next == up || !runs && crashes == crashesMax {
				return err
			} else if !runs {
				crashes++
			}
		case !errors.Is(err, partitionerrpc.ErrDeadline) || time.Until(until) < latePause || backoff.Sleep(ctx, latePause) != nil:
			return err
		}
	}
}

var (
	// ErrNoPartitioner means that a partitioner does not run.
	ErrNoPartitioner = errors.New("its plugin does not run")
	// ErrNotUpYet accompanies it if a start is under way, and the last one has not failed.
	ErrNotUpYet = errors.New("it is starting, and did not answer in time")
)

// await returns the running process.
func (p *Partitioner) await(ctx context.Context, until time.Time) (*partitionerInstance, error) {
	if up, ok := p.current.now(); ok {
		return up, nil
	}
	ctx, cancel := context.WithDeadlineCause(ctx, until, ErrNotUpYet)
	defer cancel()
	up, err := p.current.get(ctx)
	if last := p.failure.Load(); last != nil && errors.Is(err, ErrNotUpYet) {
		err = *last
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrNoPartitioner, err)
	}
	return up, nil
}

const (
	// assignTimeLeast is the time for a call whose publish has used up its own.
	assignTimeLeast = 100 * time.Millisecond
	// A process hangs if a call is late by lateTime and it then answers none for hangTime, or if timeoutsMax calls in a
	// row are not answered. Its heartbeat may still work, because another part of the plugin answers it.
	lateTime    = time.Second
	hangTime    = 3 * time.Second
	timeoutsMax = 20
)

var errHangs = fmt.Errorf("calls in a row: %w", partitionerrpc.ErrDeadline)

// assign implements Process.Assign. It kills a process that hangs, so that it is restarted.
func (up *partitionerInstance) assign(ctx context.Context, until time.Time, s partitioning.Settings, r partitioner.AssignRequest, to []partition.ID) error {
	done := make(chan struct{})
	defer close(done)
	defer time.AfterFunc(lateTime, func() {
		for seen := int64(-1); seen != up.answers.Load(); {
			seen = up.answers.Load()
			if !fairtimeout.Wait(done, up.inst.PID, fairtimeout.Stretch(hangTime, up.inst.StartTime)) {
				return
			}
		}
		up.inst.Kill(errHangs)
	}).Stop()
	err := up.inst.Partitioner.AssignWith(ctx, max(time.Until(until), assignTimeLeast), s, r, to)
	if !errors.Is(err, partitionerrpc.ErrDeadline) {
		up.answers.Add(1)
		up.timeouts.Store(0)
	} else if up.timeouts.Add(1) == timeoutsMax {
		up.inst.Kill(errHangs)
	}
	return err
}

// Blame records an invalid answer of the plugin, for PLUGIN INFO.
func (p *Partitioner) Blame(err error) { p.supervisor().Blame(err) }

// replace replaces the process, or waits for the first one. If none was running, the new one stays even if Options.Vet
// refuses it, because other topics may need it.
func (p *Partitioner) replace(ctx context.Context, first bool) error {
	_, ran := p.current.now()
	if !first {
		if err := p.reload(ctx); err != nil || ran {
			return err
		}
	}
	return p.Call(ctx, time.Now().Add(p.pool.Stretch(reloadTimeout)), func(next *Process) error { return p.pool.opt.Vet(ctx, p.name, nil, next) })
}
