package metacopy

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// Recovery is one broker's part in rebuilding a lost store. Each broker puts a report into the store, in a session, so
// that it disappears with the broker. When all have, the one with the newest copy writes it. Until then the store keeps
// what it has.
type Recovery struct {
	Began   time.Time
	saver   *Saver
	address string // that this broker advertises
	lost    []int32
	answers func(ctx context.Context, broker int32, address string) bool
	session metadata.Session // nil: there is no report
}

// report describes a broker's directory for the others.
type report struct {
	Cluster   string           `json:"cluster"`
	Broker    int32            `json:"broker"`
	Directory string           `json:"directory"`
	Address   string           `json:"address"` // empty from versions before 0.6.0
	Copy      *Position        `json:"copy"`    // nil: it has none
	Mark      metadata.Version `json:"mark"`
	Lost      []int32          `json:"lost"` // the brokers that the operator has named
}

// NewRecovery returns a recovery that does not wait for the lost brokers. answers reports whether one of them runs.
func (sv *Saver) NewRecovery(address string, lost []int32, answers func(ctx context.Context, broker int32, address string) bool) *Recovery {
	return &Recovery{Began: time.Now(), saver: sv, address: address, lost: lost, answers: answers}
}

// reports returns the reports of the cluster's brokers, the newest copy first.
func (r *Recovery) reports(ctx context.Context, s metadata.Store) (all []report, _ error) {
	snap, err := s.List(ctx, catalog.RecoveryPrefix)
	for _, e := range snap.Entries {
		var one report
		if json.Unmarshal(e.Value, &one) == nil && one.Cluster == r.saver.opt.Data.ClusterID {
			all = append(all, one)
		}
	}
	none, unsorted := &Position{Generation: -1}, slices.Clone(all)
	slices.SortFunc(all, func(a, b report) int {
		return cmp.Or(cmp.Or(b.Copy, none).compare(*cmp.Or(a.Copy, none), unsorted), cmp.Compare(a.Broker, b.Broker))
	})
	return all, err
}

// IsWanted reports whether other brokers wait for a recovery of the store with the contents c. A broker that was down
// cannot see by itself that the store is older.
func (r *Recovery) IsWanted(ctx context.Context, s metadata.Store, c catalog.Cluster) (bool, error) {
	all, err := r.reports(ctx, s)
	for _, one := range all {
		if one.Copy == nil || one.Copy.Generation < c.Generation {
			continue
		}
		mark, err := catalog.ReadMark(ctx, s, catalog.MarkKey(one.Copy.Generation, one.Directory))
		if err != nil || mark.Version < one.Mark {
			return err == nil, err
		}
	}
	return false, err
}

// Step does the next step for a store with the contents c. It returns nil if this broker has rebuilt the store, and a
// catalog.WaitError while it waits for others. Call it several times within the timeout of a session.
func (r *Recovery) Step(ctx context.Context, s metadata.Store, c catalog.Cluster) error {
	if err := r.report(ctx, s); err != nil {
		return err
	}
	all, err := r.reports(ctx, s)
	if err != nil {
		return err
	}
	own := r.saver.saved
	if own == nil {
		return catalog.WaitError("this broker has no copy of the metadata, and waits until the others have recovered it; if none has one, restore " + FileName)
	}
	plan, missing, err := planRecovery(own, all)
	switch {
	case err != nil:
		return err
	case len(missing) > 0:
		return catalog.WaitError(fmt.Sprintf("the recovery waits for the brokers %v: "+
			"start or restart them with --recover-metadata; if their data is gone permanently, add --lost-brokers", missing))
	case all[0].Directory != r.saver.opt.Data.ID:
		return catalog.WaitError(fmt.Sprintf("broker %d has the newest copy of the metadata, and recovers it", all[0].Broker))
	}
	for _, id := range all[0].Lost {
		if !slices.Contains(plan.Lost, id) {
			r.saver.opt.Logger.Warn("--lost-brokers names a broker that is unknown or takes part in the recovery; it is not given up", "id", id)
		}
	}
	brokers, _ := catalog.BrokersIn(own.Keys) // the plan has read them
	for _, b := range brokers {
		if slices.Contains(plan.Lost, b.ID) && r.answers(ctx, b.ID, b.Address) {
			return catalog.WaitError(fmt.Sprintf("broker %d is named as lost, but runs at %s: restart it with --recover-metadata, or stop it", b.ID, b.Address))
		}
		if slices.Contains(plan.Lost, b.ID) && !b.IsLost() {
			plan.Keys[catalog.DismissalKey(b.Directory)] = own.dismiss(b.Directory, all)
		}
	}
	plan.Generation = max(own.Generation, c.Generation) + 1
	if err := plan.Write(ctx, s, c); err != nil {
		return err
	}
	r.saver.opt.Logger.Warn("the metadata was recovered from this broker's copy",
		"keys", len(own.Keys), "generation", plan.Generation, "lost_brokers", plan.Lost,
		"copies_have_diverged", plan.Diverged)
	if len(plan.Lost) > 0 || plan.Diverged {
		r.saver.opt.Logger.Warn("recent changes may be missing, so deleted topics and users, old passwords and revoked access rules may be back",
			"do", "check them and the settings of topics, then run trunkline cluster confirm")
	}
	return nil
}

// planRecovery returns the recovery from a copy, and the brokers that it must wait for.
func planRecovery(from *Copy, reports []report) (plan catalog.Recovery, missing []int32, _ error) {
	plan = catalog.Recovery{Keys: maps.Clone(from.Keys), Diverged: from.lacks(reports) > 0}
	brokers, err := catalog.BrokersIn(from.Keys)
	for _, b := range brokers {
		at := slices.IndexFunc(reports, func(r report) bool { return r.Broker == b.ID && r.Directory == b.Directory })
		switch {
		case b.Removed:
		case at >= 0:
			latest := from.markOf(b.Directory).Saved
			if r := reports[at]; latest > 0 && (r.Copy == nil || r.Copy.Generation < from.Generation || r.Mark < latest) {
				plan.Restored = append(plan.Restored, b.ID)
			}
		case b.IsLost() || slices.ContainsFunc(reports, func(r report) bool { return slices.Contains(r.Lost, b.ID) }):
			plan.Lost = append(plan.Lost, b.ID)
		default:
			missing = append(missing, b.ID)
		}
	}
	if len(reports) == 0 { // the session has just ended
		return plan, nil, errors.Join(err, metadata.ErrUnavailable)
	}
	return plan, missing, err
}

// report keeps this broker's report in the store.
func (r *Recovery) report(ctx context.Context, s metadata.Store) error {
	if r.session != nil {
		if _, err := r.session.Renew(ctx); !errors.Is(err, metadata.ErrSessionLost) {
			return err
		}
		r.Close()
	}
	sv := r.saver
	own := report{Cluster: sv.opt.Data.ClusterID, Broker: int32(sv.opt.Data.BrokerID), Directory: sv.opt.Data.ID, Address: r.address, Lost: r.lost}
	if sv.saved != nil {
		own.Copy, own.Mark = &sv.saved.Position, sv.saved.Mark
	}
	text, _ := json.Marshal(own) // texts and numbers: this cannot fail
	session, err := s.Session(ctx)
	if err != nil {
		return err
	}
	key := fmt.Sprintf("%s%016x", catalog.RecoveryPrefix, session.ID())
	if _, err := s.Commit(ctx, metadata.Txn{Puts: []metadata.Put{{Key: key, Value: text, Session: session.ID()}}}); err != nil {
		return errors.Join(err, session.Close())
	}
	r.session = session
	return nil
}

// Close withdraws the report, and returns whether there was one.
func (r *Recovery) Close() bool {
	if r.session == nil {
		return false
	}
	_ = r.session.Close() // otherwise it expires
	r.session = nil
	return true
}
