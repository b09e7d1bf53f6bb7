package pluginpool

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/internal/system/fairtimeout"
	"github.com/trunkline-mq/trunkline/plugins/partitioner"
	"github.com/trunkline-mq/trunkline/plugins/partitioner/partitionerrpc"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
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

// Partitioner is one partitioner plugin.
type Partitioner struct {
	runner
	name    string
	pool    *Pool
	current current[*partitionerInstance]
	failure atomic.Pointer[error] // why the last start has failed; nil: it has not

	instancesMu sync.Mutex
	instances   []*partitionerInstance // processes in use: one, and two during a reload
}

// Process is one process of a partitioner.
type Process struct {
	Digests catalog.Digests
	// Assign stores the partition of the i-th key in to[i]. It waits for the answer until a time, and at least briefly.
	Assign func(ctx context.Context, until time.Time, r partitioner.AssignRequest, to []partition.ID) error
}

// partitionerInstance is a running process of a partitioner.
type partitionerInstance struct {
	Process
	inst     *launch.Instance
	gone     chan struct{} // closed when it is not the current one any more
	answers  atomic.Int64
	timeouts atomic.Int32 // calls in a row that were not answered in time
}

// Partitioner returns the partitioner with this name, and starts it if needed. It does not wait for the start.
func (p *Pool) Partitioner(name string) (*Partitioner, *errcode.Error) {
	if err := p.known(KindPartitioner, "partitioner", name); err != nil {
		return nil, err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	one := p.partitioners[name]
	if one == nil {
		one = p.newPartitionerLocked(name)
		p.spawn(one.run)
	}
	return one, nil
}

func (p *Pool) newPartitionerLocked(name string) *Partitioner {
	one := &Partitioner{name: name, pool: p}
	one.runner = runner{
		log: p.log.With("kind", KindPartitioner, "name", name), newSupervisor: one.newSupervisor, reloads: make(chan chan<- error),
		setFault:  one.setFault,
		supervise: func(ctx context.Context, sup launch.Supervisor) error { return sup.Run(ctx) },
	}
	one.renew()
	p.partitioners[name] = one
	return one
}

// newSupervisor creates a supervisor, which has not started the plugin yet.
func (p *Partitioner) newSupervisor() launch.Supervisor {
	return p.pool.newSupervisor(KindPartitioner, p.name, launch.Spec{
		OnUp: func(ctx context.Context, inst *launch.Instance) error {
			up := &partitionerInstance{inst: inst, gone: make(chan struct{})}
			up.Process = Process{Digests: catalog.Digests{File: "included"}, Assign: up.assign}
			if exe := inst.Executable; exe != nil {
				up.Digests = catalog.Digests{File: exe.SHA256, Config: p.pool.Digest(exe.Config)}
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
	})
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
func (up *partitionerInstance) assign(ctx context.Context, until time.Time, r partitioner.AssignRequest, to []partition.ID) error {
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
	err := up.inst.Partitioner.AssignWithin(ctx, max(time.Until(until), assignTimeLeast), r, to)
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

// planTime limits the wait for a partitioner's start and its plan.
const planTime = 7 * time.Second

// Plan requests a plan for a topic from a partitioner, and returns it with the process. The plan has no version yet.
func (p *Pool) Plan(ctx context.Context, topic, by string, partitions int32) (plan partition.Plan, from *Process, _ error) {
	one, fault := p.Partitioner(by)
	if fault != nil {
		if p.thirdParty.awaitsReload(KindPartitioner, by) {
			fault.Hint = fmt.Sprintf("it was configured after the start, so run trunkline plugin reload partitioner/%s --all", errcode.Quote(by))
		}
		return plan, nil, fault
	}
	err := one.call(ctx, time.Now().Add(p.Stretch(planTime)), func(up *partitionerInstance) (err error) {
		from = &up.Process
		plan, err = up.inst.Partitioner.Plan(ctx, partitioner.PlanRequest{Topic: topic, Partitions: partitions})
		return err
	})
	if err == nil && plan.Partitions != partitions {
		err = fmt.Errorf("plan is for %d partitions", plan.Partitions)
	}
	if err == nil {
		_, err = partition.NewEvaluator(plan)
	}
	if err != nil {
		return plan, nil, errcode.Wrap(errcode.PartitionerUnavailable, err,
			fmt.Sprintf("partitioner %s returned no plan for %s: %v", by, topic, err), advice(err, KindPartitioner, by, "nothing was changed; try again"))
	}
	if plan.Kind != by {
		plan.Partitioner = by
	}
	return plan, from, nil
}
