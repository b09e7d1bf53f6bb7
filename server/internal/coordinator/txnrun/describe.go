package txnrun

import (
	"context"
	"slices"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/txn"
)

// Info describes an id.
type Info struct {
	Name string `json:"name"`
	txn.State
	// Delay says why a decided transaction has not ended yet. If it is set, Last has only the late participants.
	Delay string `json:"delay,omitempty"`
}

func (t *tracked) info() Info {
	info := Info{Name: t.name, State: t.state}
	if t.delay != nil {
		info.Delay = t.delay.What
		info.Last.Participants = t.rest
	}
	return info
}

// Describe returns the stored state of an id. It includes all changes that were answered before the call.
func (r *Runner) Describe(ctx context.Context, name string) (Info, *errcode.Error) {
	r.mu.Lock()
	t := r.ids[name]
	if t == nil {
		r.mu.Unlock()
		return Info{}, r.confirm(ctx, txn.ErrUnknown)
	}
	info := t.info()
	w := r.newestWriteLocked(t)
	r.mu.Unlock()
	if err := w.await(ctx); err != nil {
		return Info{}, err
	}
	return info, r.confirm(ctx, nil)
}

// List returns the ids with a transaction that has not ended, and up to idleMax of the newest others. Their states may
// not be stored yet.
func (r *Runner) List(idleMax int) (all []Info) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for t := range r.active {
		if t.state.Phase != txn.Idle {
			all = append(all, t.info())
		}
	}
	if idleMax <= 0 {
		return all
	}
	var idle []*tracked
	for _, t := range r.ids {
		if t.state.Phase == txn.Idle {
			idle = append(idle, t)
		}
	}
	if len(idle) > idleMax {
		slices.SortFunc(idle, func(a, b *tracked) int { return b.state.Updated.Compare(a.state.Updated) })
		idle = idle[:idleMax]
	}
	for _, t := range idle {
		info := t.info()
		info.Last.Participants = txn.Participants{}
		all = append(all, info)
	}
	return all
}

// Resolve returns the outcome of each transaction. It is txn.Forgotten for those of other coordinators.
func (r *Runner) Resolve(ctx context.Context, all []txn.Unended) ([]txn.Outcome, *errcode.Error) {
	asked := make(map[int64][]int) // indexes, by producer id
	for i, u := range all {
		asked[u.Producer.ID] = append(asked[u.Producer.ID], i)
	}
	outcomes := slices.Repeat([]txn.Outcome{txn.Forgotten}, len(all))
	var writes []*write
	r.mu.Lock()
	for _, t := range r.ids {
		for _, id := range [...]int64{t.state.Producer.ID, t.state.RetiredID} {
			for _, i := range asked[id] {
				outcomes[i] = t.state.Resolve(all[i])
				writes = append(writes, r.newestWriteLocked(t))
			}
		}
	}
	r.mu.Unlock()
	for _, w := range writes {
		if err := w.await(ctx); err != nil {
			return nil, err
		}
	}
	return outcomes, r.confirm(ctx, nil)
}
