// Package roster finds the broker that runs a consumer group. Each partition of __groups is the home of some groups, and
// its leader runs them. The package keeps this broker's coordinators, one for each home, and carries the requests that
// concern the groups of other homes.
//
// # Groups are spread
//
// Each partition of __groups is the home of some groups, and its leader runs them. The controller adds partitions as
// brokers join (broker/groups.go). A group's name is hashed to a slot, which all consumers of one stream share. The
// slot's home is stored once, by compare-and-set (catalog/home.go), so every broker caches it (slots.go).
// Requests about other homes, such as GROUP LIST, are in ask.go.
//
// # Lock order
//
//   - streams.Role.mu, Roster.adding and Home.mu → Roster.mu and broker.Broker.mu
package roster

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/iolock"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator"
	"github.com/trunkline-mq/trunkline/server/internal/taskset"
)

// Roster has the homes of all groups. It is safe for concurrent use.
type Roster struct {
	opt     coordinator.Options
	broker  *broker.Broker
	log     *slog.Logger
	slots   slots
	stamps  stamps
	ctx     context.Context // ends with Close
	cancel  context.CancelFunc
	tasks   taskset.Set
	letters atomic.Pointer[LetterCheck] // nil: SetLetterCheck was not called

	adding iolock.Mutex
	homes  atomic.Pointer[[]*Home] // by partition; replaced with adding held

	mu      sync.Mutex
	elected chan struct{} // closed and replaced when a home gets its next leader
}

// New returns a roster whose coordinators load their groups in the background.
func New(o coordinator.Options) *Roster {
	r := &Roster{opt: o, broker: o.Broker, log: o.Logger, elected: make(chan struct{})}
	r.ctx, r.cancel = context.WithCancel(context.Background())
	r.homes.Store(new([]*Home))
	r.home(0)
	if r.broker.InCluster() {
		r.broker.ServeGroups(r.serveRemote)
		r.tasks.Go(r.followLeaders)
		r.tasks.Go(r.followSlots)
		r.tasks.Go(r.followLinks)
	}
	return r
}

// LetterCheck works like Home.CheckLetters.
type LetterCheck func(owner, group, topic string, alters bool) *errcode.Error

// SetLetterCheck lets the groups store the dead letters that check allows.
func (r *Roster) SetLetterCheck(check LetterCheck) { r.letters.Store(&check) }

// CheckLetters implements coordinator.Home.
func (h *Home) CheckLetters(owner, group, topic string, alters bool) *errcode.Error {
	if check := h.roster.letters.Load(); check != nil {
		return (*check)(owner, group, topic, alters)
	}
	return errcode.New(errcode.StorageUnavailable, "the server is starting", "try again")
}

// Close stops the background work. Members must have left before.
func (r *Roster) Close() {
	r.SaveDeliveries()
	r.cancel()
	r.tasks.Close()
}

// home returns a home, and adds it if it is new.
func (r *Roster) home(id partition.ID) *Home {
	if all := *r.homes.Load(); int(id) < len(all) {
		return all[id]
	}
	r.adding.Lock()
	defer r.adding.Unlock()
	all := slices.Clone(*r.homes.Load())
	for len(all) <= int(id) {
		all = append(all, newHome(r, partition.ID(len(all))))
	}
	r.homes.Store(&all)
	return all[id]
}

// Homes returns all homes that this broker knows of. The caller must not change the slice.
func (r *Roster) Homes() []*Home {
	count := r.slots.width()
	if t := r.broker.LookupGroups(); t != nil {
		count = max(count, t.Meta.Partitions)
	}
	r.home(partition.ID(count - 1))
	return *r.homes.Load()
}

// followLeaders notices changes of the leaders, until Close.
func (r *Roster) followLeaders() {
	for tick := time.Tick(coordinator.LeaderCheck); ; {
		for _, h := range r.Homes() {
			h.Leader()
		}
		select {
		case <-tick:
		case <-r.ctx.Done():
			return
		}
	}
}

// Elected returns a channel that is closed when any home gets its next leader.
func (r *Roster) Elected() <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.elected
}

func (r *Roster) noteElection() {
	r.mu.Lock()
	defer r.mu.Unlock()
	close(r.elected)
	r.elected = make(chan struct{})
}

// Known returns the home of a group without asking the metadata store. That is right for all groups that this broker
// runs. For others it may be partition 0, whose coordinator does not have them.
func (r *Roster) Known(group string) *Home {
	id, _ := r.slots.get(catalog.SlotOf(group))
	return r.home(id)
}

// Locate returns the home of a group. With create, a group without a home gets one; otherwise partition 0 answers for
// it. The first call in a cluster creates __groups.
//
// The name is empty for a request about all groups. The home is then nil if there are several, and any broker answers.
func (r *Roster) Locate(ctx context.Context, group string, create bool) (*Home, *errcode.Error) {
	h, fault := r.Find(ctx, group, create)
	if fault == errHomeUnknown {
		// Requests that need no group still work. That broker looks the home up again, and refuses a request for another one.
		return r.home(0), nil
	}
	return h, fault
}

var errHomeUnknown = errcode.New(errcode.MetadataUnavailable, "the broker that runs the group is not known, because the metadata store does not answer", "try again")

// Find works like Locate, but fails if the home is not certain.
func (r *Roster) Find(ctx context.Context, group string, create bool) (*Home, *errcode.Error) {
	slot := catalog.SlotOf(group)
	if id, ok := r.slots.get(slot); ok && group != "" || !r.broker.InCluster() {
		return r.home(id), nil
	}
	t, err := r.broker.EnsureGroups(ctx, 0, coordinator.TopicSettings())
	switch {
	case err != nil:
		return nil, errcode.From(err, errcode.MetadataUnavailable)
	case len(r.Homes()) == 1 && t.Meta.Grow == nil:
		return r.home(0), nil
	case group == "":
		return nil, nil
	}
	err = r.findHome(ctx, slot, create)
	id, known := r.slots.get(slot)
	if err != nil && !known {
		return nil, errHomeUnknown
	}
	return r.home(id), nil
}

// SaveDeliveries calls the method of all coordinators of this broker.
func (r *Roster) SaveDeliveries() {
	var saves sync.WaitGroup
	for _, h := range r.Homes() {
		saves.Go(h.Current().SaveDeliveries)
	}
	saves.Wait()
}

// GivenUp returns how many records each group of this broker has given up, if any.
func (r *Roster) GivenUp() map[string]int64 {
	all := make(map[string]int64)
	for _, h := range r.Homes() {
		maps.Copy(all, h.Current().GivenUp())
	}
	return all
}
