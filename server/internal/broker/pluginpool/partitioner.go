package pluginpool

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/trunkline-mq/trunkline/plugins/host"
	"github.com/trunkline-mq/trunkline/plugins/partitioner"
	"github.com/trunkline-mq/trunkline/plugins/partitioner/partitionerrpc"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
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
	name     string
	pool     *Pool
	current  current[partitionerInstance]
	timeouts atomic.Int32 // calls in a row that were not answered in time

	instancesMu sync.Mutex
	instances   []partitionerInstance // processes in use: one, and two during a reload
}

// partitionerInstance is a running process of a partitioner.
type partitionerInstance struct {
	client *partitionerrpc.Client
	inst   *host.Instance
}

// timeoutsMax is how many late answers in a row show that a plugin hangs. Its heartbeat may still work, because another
// part of the plugin answers it.
const timeoutsMax = 20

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
		setFault:  one.current.setFault,
		supervise: func(ctx context.Context, sup *host.Supervisor) error { return sup.Run(ctx) },
	}
	one.renew()
	p.partitioners[name] = one
	return one
}

// newSupervisor creates a supervisor, which has not started the plugin yet.
func (p *Partitioner) newSupervisor() *host.Supervisor {
	return p.pool.newSupervisor(KindPartitioner, p.name, host.Spec{
		OnUp: func(ctx context.Context, inst *host.Instance) error {
			up := partitionerInstance{client: partitionerrpc.NewClient(inst.Conn()), inst: inst}
			if _, err := up.client.Describe(ctx); err != nil {
				return errors.Join(err, up.client.Close())
			}
			p.timeouts.Store(0)
			p.instancesMu.Lock()
			p.instances = append(p.instances, up)
			p.instancesMu.Unlock()
			p.current.set(up)
			return nil
		},
		Overlap: true,
		OnDown:  p.down,
	})
}

// down closes the client of an instance that has ended or was replaced. Its pending calls are repeated at the
// successor.
func (p *Partitioner) down(inst *host.Instance, _ error) {
	p.instancesMu.Lock()
	i := slices.IndexFunc(p.instances, func(up partitionerInstance) bool { return up.inst == inst })
	gone := p.instances[i] // OnDown is called once for each instance that came up
	p.instances = slices.Delete(p.instances, i, i+1)
	rest := p.instances
	p.instancesMu.Unlock()
	if len(rest) > 0 {
		p.current.set(rest[len(rest)-1])
	} else {
		p.current.clear()
	}
	_ = gone.client.Close() // never fails
}

// get waits for the plugin. When ctx ends, it returns why the plugin is not running, if known.
func (p *Partitioner) get(ctx context.Context) (partitionerInstance, error) {
	up, err := p.current.get(ctx)
	if err != nil {
		err = p.startError(err)
	}
	return up, err
}

// assignTries is how often the partitions of a batch of keys are requested. Under load an answer may be late; a
// repeated request has the same answer.
const assignTries = 2

// Assign asks the plugin for partitions. It kills a plugin that is repeatedly late, so that it is restarted. It returns
// ErrNoPartitioner if the plugin does not run.
func (p *Partitioner) Assign(ctx context.Context, r partitioner.AssignRequest, to []partition.ID) error {
	var err error
	for try := 0; try < assignTries; {
		up, ok := p.current.now()
		if !ok {
			return errors.Join(ErrNoPartitioner, p.startError(nil))
		}
		err = up.client.Assign(ctx, r, to)
		if errors.Is(err, partitionerrpc.ErrUnavailable) && ctx.Err() == nil && p.replaced(up) {
			continue // each repetition needs another restart, so this ends
		}
		if !errors.Is(err, partitionerrpc.ErrDeadline) || ctx.Err() != nil {
			p.timeouts.Store(0)
			return err
		}
		try++
		if p.timeouts.Add(1) == timeoutsMax {
			up.inst.Kill(fmt.Errorf("%d calls in a row: %w", timeoutsMax, partitionerrpc.ErrDeadline))
		}
	}
	return err
}

// Blame records an invalid answer of the plugin, for PLUGIN INFO.
func (p *Partitioner) Blame(err error) { p.supervisor().Blame(err) }

// replaced reports whether another instance than up is the current one.
func (p *Partitioner) replaced(up partitionerInstance) bool {
	now, ok := p.current.now()
	return ok && now.client != up.client
}

// ErrNoPartitioner means that the topic's partitioner does not run.
var ErrNoPartitioner = errors.New("its plugin does not run")

// plan requests a plan from the plugin. If the plugin is replaced during the call, it asks the next process.
func (p *Partitioner) plan(ctx context.Context, r partitioner.PlanRequest) (partition.Plan, error) {
	for {
		up, err := p.get(ctx)
		if err != nil {
			return partition.Plan{}, err
		}
		plan, err := up.client.Plan(ctx, r)
		if !errors.Is(err, partitionerrpc.ErrUnavailable) || !p.replaced(up) {
			return plan, err
		}
	}
}

// Plan requests a plan for a topic from a partitioner. The plan has no version yet.
func (p *Pool) Plan(ctx context.Context, topic, by string, partitions int32) (partition.Plan, error) {
	one, fault := p.Partitioner(by)
	if fault != nil {
		return partition.Plan{}, fault
	}
	plan, err := one.plan(ctx, partitioner.PlanRequest{Topic: topic, Partitions: partitions})
	if err == nil && plan.Partitions != partitions {
		err = fmt.Errorf("plan is for %d partitions", plan.Partitions)
	}
	if err == nil {
		_, err = partition.NewEvaluator(plan)
	}
	if err != nil {
		return plan, errcode.Wrap(errcode.PartitionerUnavailable, err,
			fmt.Sprintf("partitioner %s lent no plan for %s: %v", by, topic, err), advice(err, KindPartitioner, by, "nothing was changed; try again"))
	}
	if plan.Kind != by {
		plan.Partitioner = by
	}
	return plan, nil
}
