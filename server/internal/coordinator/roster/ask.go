package roster

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/peer/call"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator"
)

// coordinatorCall is a call to the coordinator of a partition, at this broker or another one.
type coordinatorCall[A arguments, R any] struct {
	remote call.Call[A, R]
	// serve uses this broker's coordinator c, which refuses the call unless it runs the groups.
	serve func(ctx context.Context, r *Roster, c *term, args A) (R, *errcode.Error)
}

func newCall[A arguments, R any](name string, serve func(context.Context, *Roster, *term, A) (R, *errcode.Error)) coordinatorCall[A, R] {
	return coordinatorCall[A, R]{call.New[A, R](call.Groups, name), serve}
}

// handler answers other brokers.
func (c coordinatorCall[A, R]) handler(r *Roster) call.Handler {
	return c.remote.Handler(func(ctx context.Context, args A) (got R, _ error) {
		id, last := args.partitions()
		if min(id, last) < 0 || max(id, last) >= catalog.Slots {
			return got, fmt.Errorf("a request names the coordinator partitions %d and %d", id, last)
		}
		got, fault := c.serve(ctx, r, r.partition(id).current.Load(), args)
		if fault != nil {
			return got, fault
		}
		return got, nil
	})
}

// askTime limits a request to another broker on behalf of a client.
const askTime = 20 * time.Second

// ask makes the call at the broker that leads the partition in args.
func (c coordinatorCall[A, R]) ask(ctx context.Context, r *Roster, args A) (got R, _ *errcode.Error) {
	id, _ := args.partitions()
	cp := r.partition(id)
	at, elsewhere, fault := cp.Elsewhere(ctx)
	switch {
	case fault != nil:
		return got, fault
	case !elsewhere:
		return c.serve(ctx, r, cp.current.Load(), args)
	case !r.broker.Peers().Reaches(at.Broker):
		return got, errcode.New(errcode.StorageUnavailable,
			fmt.Sprintf("broker %d, which runs the consumer groups of %s, cannot be reached", at.Broker, cp), "try again")
	}
	ctx, cancel := context.WithTimeout(ctx, askTime)
	defer cancel()
	got, err := c.remote.Ask(ctx, r.broker.Peers().Sender(), at.Broker, args)
	if err != nil {
		return got, errcode.From(fmt.Errorf("ask broker %d, which runs the consumer groups of %s: %w", at.Broker, cp, err), errcode.StorageUnavailable)
	}
	return got, nil
}

// askPatiently first waits through a failover.
func (c coordinatorCall[A, R]) askPatiently(ctx context.Context, r *Roster, args A) (R, *errcode.Error) {
	id, _ := args.partitions()
	r.partition(id).AwaitLeader(ctx)
	return c.ask(ctx, r, args)
}

// askUntilMoved works like ask, but does not wait for a broker that has lost the role. The call must be safe to repeat.
func (c coordinatorCall[A, R]) askUntilMoved(ctx context.Context, cp *Partition, args A) (R, *errcode.Error) {
	if cp.Runs() || !cp.roster.broker.InCluster() {
		return c.ask(ctx, cp.roster, args)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	_, moved := cp.Leader()
	cp.roster.tasks.Go(func() {
		select {
		case <-moved:
			cancel()
		case <-ctx.Done():
		}
	})
	return c.ask(ctx, cp.roster, args)
}

// askEach calls ask for the partitions at the same time, and returns the replies and the first error.
func askEach[R any](partitions []*Partition, ask func(*Partition) (R, *errcode.Error)) ([]R, *errcode.Error) {
	all := make([]R, len(partitions))
	faults := make([]*errcode.Error, len(partitions))
	var asks sync.WaitGroup
	for i, cp := range partitions {
		asks.Go(func() { all[i], faults[i] = ask(cp) })
	}
	asks.Wait()
	return all, cmp.Or(faults...)
}

// List returns the groups of all partitions by name. It fails if a partition does not answer.
func (r *Roster) List(ctx context.Context) ([]answer.Group, *errcode.Error) {
	return list(r.Partitions(), func(cp *Partition) (listReply, *errcode.Error) { return callList.askPatiently(ctx, r, target{cp.id}) })
}

// ListOwn returns the groups that this broker runs.
func (r *Roster) ListOwn(ctx context.Context) ([]answer.Group, *errcode.Error) {
	return list(r.Partitions(), func(cp *Partition) (listReply, *errcode.Error) {
		if r.broker.InCluster() && !cp.Runs() {
			return listReply{}, nil
		}
		return serveList(ctx, r, cp.current.Load(), target{cp.id})
	})
}

func list(partitions []*Partition, ask func(*Partition) (listReply, *errcode.Error)) ([]answer.Group, *errcode.Error) {
	all := []answer.Group{}
	replies, fault := askEach(partitions, ask)
	for _, got := range replies {
		all = append(all, got.Groups...)
	}
	slices.SortFunc(all, func(a, b answer.Group) int { return strings.Compare(a.Name, b.Name) })
	return all, fault
}

// Restore restores the groups of all partitions whose logs cannot be read, see the method of Coordinator.
func (r *Roster) Restore(ctx context.Context) ([]answer.RestoredGroup, *errcode.Error) {
	replies, fault := askEach(r.Partitions(), func(cp *Partition) (restoreReply, *errcode.Error) { return callRestore.ask(ctx, r, target{cp.id}) })
	if fault == nil && !slices.ContainsFunc(replies, func(got restoreReply) bool { return !got.InService }) {
		fault = coordinator.ErrInService
	}
	all := []answer.RestoredGroup{}
	for _, got := range replies {
		all = append(all, got.Restored...)
	}
	slices.SortFunc(all, func(a, b answer.RestoredGroup) int { return strings.Compare(a.Name, b.Name) })
	return all, fault
}

// Export returns a group for a backup, from whichever broker runs it.
func (r *Roster) Export(ctx context.Context, name string) (backup.Group, *errcode.Error) {
	got, fault := askCoordinatorOf(ctx, r, name, callExport, nameArgs{Name: name})
	return got.Exported, fault
}

// Import restores a group of a backup, see the method of Coordinator.
func (r *Roster) Import(ctx context.Context, g *backup.Group) (backup.RestoreGroup, *errcode.Error) {
	cp, fault := r.Locate(ctx, g.Name, true)
	if fault != nil {
		return backup.RestoreGroup{}, fault
	}
	got, fault := callImport.askPatiently(ctx, r, importArgs{target{cp.id}, g})
	return got.Imported, fault
}

// PositionsOf implements coordinator.Partition.
func (cp *Partition) PositionsOf(ctx context.Context, name string) ([]group.StoredPosition, *errcode.Error) {
	got, fault := askCoordinatorOf(ctx, cp.roster, name, callPositions, nameArgs{Name: name})
	return got.Positions, fault
}

// ReadersChange implements coordinator.Partition.
func (cp *Partition) ReadersChange(ctx context.Context, topic string, patterns []string) *errcode.Error {
	if t := cp.roster.broker.Topics().Lookup([]byte(topic)); t == nil || !t.Meta.IsQueue() {
		return nil
	}
	_, fault := askCoordinatorOf(ctx, cp.roster, catalog.StreamGroups(topic), callReadersChange, nameArgs{Name: topic, Patterns: patterns})
	return fault
}

// askCoordinatorOf makes a call about a name at the coordinator of a group.
func askCoordinatorOf[R any](ctx context.Context, r *Roster, group string, c coordinatorCall[nameArgs, R], args nameArgs) (got R, _ *errcode.Error) {
	cp, fault := r.Locate(ctx, group, false)
	if fault != nil {
		return got, fault
	}
	args.Partition = cp.id
	return c.askPatiently(ctx, r, args)
}
