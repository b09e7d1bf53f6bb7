package roster

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/internal/request/answer"
	"github.com/trunkline-mq/trunkline/internal/request/backup"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator"
)

// request is for the coordinator of a partition. Between brokers it is JSON.
type request struct {
	Kind      string        `json:"kind"`
	Partition partition.ID  `json:"home"`
	Name      string        `json:"name,omitempty"` // of a group or topic
	Last      partition.ID  `json:"last,omitempty"` // the highest partition that the sender knows of
	Trim      *trim         `json:"trim,omitempty"`
	Group     *backup.Group `json:"group,omitempty"`
}

// The kinds of requests.
const (
	askList          = "list"
	askRestore       = "restore"
	askPositions     = "positions"
	askReadersChange = "readers_change"
	askAnnounce      = "announce"
	askStamp         = "stamp"
	askReadings      = "readings"
	askPrepareTrim   = "prepare_trim"
	askExport        = "export"
	askImport        = "import"
	askLinks         = "links"
)

// reply has the results of all kinds of requests.
type reply struct {
	Term       uint64                 `json:"term"`
	Changes    uint64                 `json:"changes,omitempty"`
	Groups     []answer.Summary       `json:"groups,omitempty"`
	Restored   []answer.RestoredGroup `json:"restored,omitempty"`
	InService  bool                   `json:"in_service,omitempty"` // there was nothing to restore
	Positions  []group.StoredPosition `json:"positions,omitempty"`
	Readings   []coordinator.Reading  `json:"readings,omitempty"`
	Exported   backup.Group           `json:"exported,omitzero"`
	Imported   backup.RestoreGroup    `json:"imported,omitzero"`
	ReachesAll bool                   `json:"reaches_all,omitempty"`
}

// askTime limits a request to another broker on behalf of a client.
const askTime = 20 * time.Second

// ask passes a request to the coordinator of the partition, at whichever broker.
func (cp *Partition) ask(ctx context.Context, q request) (got reply, _ *errcode.Error) {
	b := cp.roster.broker
	q.Partition = cp.id
	at, elsewhere, fault := cp.Elsewhere(ctx)
	switch {
	case fault != nil:
		return got, fault
	case !elsewhere:
		return cp.serve(ctx, q, false)
	case !b.Reaches(at.Broker):
		return got, errcode.New(errcode.StorageUnavailable, fmt.Sprintf("broker %d, which runs the consumer groups of %s, cannot be reached", at.Broker, cp), "try again")
	}
	ctx, cancel := context.WithTimeout(ctx, askTime)
	defer cancel()
	if err := b.AskGroups(ctx, at.Broker, q, &got); err != nil {
		return got, errcode.From(fmt.Errorf("ask broker %d, which runs the consumer groups of %s: %w", at.Broker, cp, err), errcode.StorageUnavailable)
	}
	return got, nil
}

// askPatiently first waits through a failover.
func (cp *Partition) askPatiently(ctx context.Context, q request) (reply, *errcode.Error) {
	cp.AwaitLeader(ctx)
	return cp.ask(ctx, q)
}

// askEach calls ask for the partitions at the same time, and returns the replies and the first error.
func askEach(partitions []*Partition, ask func(*Partition) (reply, *errcode.Error)) ([]reply, *errcode.Error) {
	all, faults := make([]reply, len(partitions)), make([]*errcode.Error, len(partitions))
	var asks sync.WaitGroup
	for i, cp := range partitions {
		asks.Go(func() { all[i], faults[i] = ask(cp) })
	}
	asks.Wait()
	return all, cmp.Or(faults...)
}

// serveRemote answers the request of another broker.
func (r *Roster) serveRemote(ctx context.Context, text json.RawMessage) (any, error) {
	var q request
	if err := json.Unmarshal(text, &q); err != nil {
		return nil, err
	}
	if min(q.Partition, q.Last) < 0 || max(q.Partition, q.Last) >= catalog.Slots {
		return nil, fmt.Errorf("a request names the homes %d and %d", q.Partition, q.Last)
	}
	got, fault := r.partition(q.Partition).serve(ctx, q, true)
	if fault != nil {
		return nil, fault
	}
	return got, nil
}

// serve answers a request with this broker's coordinator, which refuses it unless it runs the groups.
func (cp *Partition) serve(ctx context.Context, q request, remote bool) (got reply, fault *errcode.Error) {
	c := cp.current.Load()
	got.Term = c.id
	switch q.Kind {
	case askList:
		got.Groups, fault = c.List(ctx)
	case askRestore:
		if got.Restored, fault = c.Restore(ctx); fault == coordinator.ErrInService {
			got.InService, fault = true, nil
		}
	case askPositions:
		got.Positions, fault = c.StoredPositions(ctx, q.Name)
	case askReadersChange:
		fault = c.ReadersChange(ctx, q.Name)
	case askAnnounce:
		cp.roster.slots.widen(q.Last)
		if fault = c.Wait(ctx); fault == nil {
			fault = c.Confirm(ctx)
		}
	case askExport:
		got.Exported, fault = c.Export(ctx, q.Name)
	case askImport:
		got.Imported, fault = c.Import(ctx, cmp.Or(q.Group, &backup.Group{}))
	case askLinks:
		got.ReachesAll = cp.roster.broker.ReachesAll()
	case askStamp:
		got.Changes = c.Changes()
	case askReadings, askPrepareTrim:
		got.Readings, fault = cp.serveTrim(ctx, c, q, remote)
	default:
		fault = errcode.New(errcode.NotSupported, fmt.Sprintf("this broker does not know the request %.40q", q.Kind), "update all brokers to the same version")
	}
	return got, fault
}

// List returns the groups of all partitions by name. It fails if a partition does not answer.
func (r *Roster) List(ctx context.Context) ([]answer.Summary, *errcode.Error) {
	return list(r.Partitions(), func(cp *Partition) (reply, *errcode.Error) { return cp.askPatiently(ctx, request{Kind: askList}) })
}

// ListOwn returns the groups that this broker runs.
func (r *Roster) ListOwn(ctx context.Context) ([]answer.Summary, *errcode.Error) {
	return list(r.Partitions(), func(cp *Partition) (reply, *errcode.Error) {
		if r.broker.InCluster() && !cp.Runs() {
			return reply{}, nil
		}
		return cp.serve(ctx, request{Kind: askList}, false)
	})
}

func list(partitions []*Partition, ask func(*Partition) (reply, *errcode.Error)) ([]answer.Summary, *errcode.Error) {
	all := []answer.Summary{}
	replies, fault := askEach(partitions, ask)
	for _, got := range replies {
		all = append(all, got.Groups...)
	}
	slices.SortFunc(all, func(a, b answer.Summary) int { return strings.Compare(a.Name, b.Name) })
	return all, fault
}

// Restore restores the groups of all partitions whose logs cannot be read, see the method of Coordinator.
func (r *Roster) Restore(ctx context.Context) ([]answer.RestoredGroup, *errcode.Error) {
	replies, fault := askEach(r.Partitions(), func(cp *Partition) (reply, *errcode.Error) { return cp.ask(ctx, request{Kind: askRestore}) })
	if fault == nil && !slices.ContainsFunc(replies, func(got reply) bool { return !got.InService }) {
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
	got, fault := r.askCoordinatorOf(ctx, name, request{Kind: askExport, Name: name})
	return got.Exported, fault
}

// Import restores a group of a backup, see the method of Coordinator.
func (r *Roster) Import(ctx context.Context, g *backup.Group) (backup.RestoreGroup, *errcode.Error) {
	cp, fault := r.Locate(ctx, g.Name, true)
	if fault != nil {
		return backup.RestoreGroup{}, fault
	}
	got, fault := cp.askPatiently(ctx, request{Kind: askImport, Group: g})
	return got.Imported, fault
}

// PositionsOf implements coordinator.Home.
func (cp *Partition) PositionsOf(ctx context.Context, name string) ([]group.StoredPosition, *errcode.Error) {
	got, fault := cp.roster.askCoordinatorOf(ctx, name, request{Kind: askPositions, Name: name})
	return got.Positions, fault
}

// ReadersChange implements coordinator.Home.
func (cp *Partition) ReadersChange(ctx context.Context, topic string) *errcode.Error {
	if t := cp.roster.broker.Lookup([]byte(topic)); t == nil || !t.Meta.IsQueue() {
		return nil
	}
	_, fault := cp.roster.askCoordinatorOf(ctx, catalog.StreamGroups(topic), request{Kind: askReadersChange, Name: topic})
	return fault
}

func (r *Roster) askCoordinatorOf(ctx context.Context, group string, q request) (reply, *errcode.Error) {
	cp, fault := r.Locate(ctx, group, false)
	if fault != nil {
		return reply{}, fault
	}
	return cp.askPatiently(ctx, q)
}
