package roster

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator"
)

var (
	callChanged = newCall("changed", serveChanged)
	callFenced  = newCall("fenced", serveFenced)
)

type changedArgs struct {
	target
	Term     uint64             `json:"term,omitempty"` // to which the cursor belongs
	After    coordinator.Cursor `json:"after"`
	Confirms bool               `json:"confirms,omitempty"`
}

type changedReply struct {
	Term uint64 `json:"term"`
	coordinator.Changed
	Risks []backup.Risk `json:"risks,omitempty"`
}

func serveChanged(ctx context.Context, _ *Roster, c *term, a changedArgs) (changedReply, *errcode.Error) {
	if a.Term != c.id {
		a.After = coordinator.Cursor{}
	}
	changed, fault := c.ChangedGroups(ctx, a.After, a.Confirms)
	if fault != nil {
		return changedReply{}, fault
	}
	return changedReply{c.id, changed, c.Risks()}, nil
}

func serveFenced(ctx context.Context, _ *Roster, c *term, _ target) (termReply, *errcode.Error) {
	return termReply{c.id}, c.ConfirmFence(ctx)
}

// allPartitions works like Partitions, but includes those that other brokers have just begun to use.
func (r *Roster) allPartitions(ctx context.Context) ([]*Partition, *errcode.Error) {
	if !r.broker.InCluster() {
		return r.Partitions(), nil
	}
	store, err := r.broker.Metadata(ctx)
	if err == nil {
		_, err = r.slots.load(ctx, store)
	}
	if err != nil {
		return nil, errcode.From(err, errcode.MetadataUnavailable)
	}
	return r.Partitions(), nil
}

// ConfirmFence calls the method of all coordinators.
func (r *Roster) ConfirmFence(ctx context.Context) *errcode.Error {
	all, fault := r.allPartitions(ctx)
	if fault == nil {
		_, fault = askEach(all, func(cp *Partition) (termReply, *errcode.Error) { return callFenced.ask(ctx, r, target{cp.id}) })
	}
	return fault
}

// GroupWatch finds the groups that have changed since its last call. Only one goroutine at a time may use it.
type GroupWatch struct {
	roster     *Roster
	partitions []watchedPartition
}

// watchedPartition is what a GroupWatch has reported about one coordinator partition.
type watchedPartition struct {
	term    uint64
	cursor  coordinator.Cursor
	names   map[string]bool
	risks   []backup.Risk
	failure *errcode.Error
	retryAt time.Time
}

const (
	// changedTime limits how long one coordinator delays the others and the logs.
	changedTime = 2 * time.Second
	// A coordinator that fails takes at most this share of the time.
	changedShare = 8
)

// WatchGroups returns a watch whose first result has all groups.
func (r *Roster) WatchGroups() *GroupWatch { return &GroupWatch{roster: r} }

// Collect adds the changes to a result. With confirms, they include all that was acknowledged before the call.
func (w *GroupWatch) Collect(ctx context.Context, confirms bool, into *backup.Changes) {
	all := w.roster.Partitions()
	var fault *errcode.Error
	if confirms {
		all, fault = w.roster.allPartitions(ctx)
	}
	for len(w.partitions) < len(all) {
		w.partitions = append(w.partitions, watchedPartition{names: make(map[string]bool)})
	}
	results, failure := askEach(all, func(cp *Partition) (backup.Changes, *errcode.Error) {
		return w.partitions[cp.id].collect(ctx, cp, confirms)
	})
	for _, one := range results {
		into.Groups = append(into.Groups, one.Groups...)
		into.GoneGroups = append(into.GoneGroups, one.GoneGroups...)
		into.Risks = append(into.Risks, one.Risks...)
	}
	fault = cmp.Or(fault, failure)
	if fault != nil {
		into.GroupsError = fault.What
	}
}

// isBackingOff reports whether the last read has failed, and the next read is not due. A confirmed read can succeed
// before retryAt. That ends the pause, because a skipped read without an error would look like unchanged groups.
func (p *watchedPartition) isBackingOff(now time.Time) bool {
	return p.failure != nil && now.Before(p.retryAt)
}

func (p *watchedPartition) collect(ctx context.Context, cp *Partition, confirms bool) (result backup.Changes, _ *errcode.Error) {
	begin := time.Now()
	if !confirms && p.isBackingOff(begin) {
		return result, p.failure
	}
	page := groupPages{changed: make(map[string]backup.ChangedGroup), gone: make(map[string]bool)}
	for isCut := true; isCut; {
		isCut, p.failure = p.readPage(ctx, cp, confirms, page)
	}
	if p.failure != nil {
		p.retryAt = time.Now().Add(changedShare * min(time.Since(begin), changedTime))
	}
	result.Risks = p.risks
	result.GoneGroups = slices.Collect(maps.Keys(page.gone))
	result.Groups = slices.Collect(maps.Values(page.changed))
	return result, p.failure
}

// groupPages sums up the replies of one coordinator. No name is in both maps.
type groupPages struct {
	changed map[string]backup.ChangedGroup
	gone    map[string]bool
}

// readPage reports whether further groups have changed.
func (p *watchedPartition) readPage(ctx context.Context, cp *Partition, confirms bool, into groupPages) (bool, *errcode.Error) {
	ctx, cancel := context.WithTimeout(ctx, changedTime)
	defer cancel()
	got, fault := callChanged.ask(ctx, cp.roster, changedArgs{target{cp.id}, p.term, p.cursor, confirms})
	if fault != nil {
		return false, fault
	}
	p.term = got.Term
	p.cursor = got.Cursor
	if got.Names != nil {
		p.dropOthers(got.Names, into)
	}
	p.risks = got.Risks
	seen := len(into.changed)
	for _, g := range got.Groups {
		p.names[g.Name] = true
		into.changed[g.Name] = g
		delete(into.gone, g.Name)
	}
	if got.IsCut && len(into.changed) == seen {
		return false, errcode.New(errcode.StorageUnavailable, "the groups of "+cp.String()+" change faster than they are read", "try again")
	}
	return got.IsCut, nil
}

// dropOthers notes the groups that are not among the sorted names as gone.
func (p *watchedPartition) dropOthers(names []string, into groupPages) {
	for name := range p.names {
		if _, exists := slices.BinarySearch(names, name); !exists {
			delete(p.names, name)
			delete(into.changed, name)
			into.gone[name] = true
		}
	}
}
