package service

import (
	"context"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/admin/request/bridging"
	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/internal/rules/switchover"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// flowOwner returns the owner of the imports and exports that the client can see and change.
func (c *Caller) flowOwner() string {
	user := c.User()
	if user == access.Local || c.svc.users.Load().IsAdmin(user) {
		return ""
	}
	return c.Reference()
}

// translateOwners works like backup.Group.TranslateOwners for the stream, the subjects, the imports and the exports of a topic.
func translateOwners(t *backup.Topic, translate func(reference string) string) {
	t.Stream = setting.TranslateOwner(t.Stream, translate)
	flows := slices.Clone(t.Bridging.Flows)
	for i := range flows {
		flows[i].Owner = translate(flows[i].Owner)
	}
	t.Bridging.Flows = flows
	t.Bridging.Subjects = t.Bridging.Subjects.Translate(translate)
}

// flowState returns what a topic keeps for an import or export of the client's user.
func (a bridgeAdmin) flowState(ctx context.Context, r request.FlowState) (bridging.State, *errcode.Error) {
	t, fault := a.topic(Describe, r.Topic)
	if fault != nil {
		return bridging.State{}, fault
	}
	state := bridging.State{TopicID: t.Meta.ID, Clusters: t.Meta.Bridging.Clusters, Schedules: t.Set.Stream.Config.Schedules}
	if !t.Set.IsFenced {
		state.Mirror = t.Set.Mirror
	}
	state.Flow, _ = t.Meta.Bridging.Find(a.flowOwner(), r.Name)
	if state.Import == nil {
		return state, nil
	}
	var err error
	state.Positions, err = t.ImportPositions(ctx, state.Import.Producer)
	if err == nil {
		state.Others, err = progressOfOthers(ctx, t, state.Flow)
	}
	return state, metadataError(err)
}

// progressOfOthers returns how far an import has come while its bridge had other users.
func progressOfOthers(ctx context.Context, t *broker.Topic, own bridging.Flow) (all []bridging.Progress, _ error) {
	for _, f := range t.Meta.Bridging.Flows {
		isOther := f.Import != nil && f.Name == own.Name && f.Owner != own.Owner
		if !isOther || f.Import.Stream != own.Import.Stream {
			continue
		}
		positions, err := t.ImportPositions(ctx, f.Import.Producer)
		if err != nil {
			return nil, err
		}
		all = append(all, bridging.Progress{Placement: f.Import.Placement, Floor: f.Import.Floor, FloorMilli: f.Import.FloorMilli, Positions: positions})
	}
	return all, nil
}

// storeFlow changes that state, and returns the new one.
func (a bridgeAdmin) storeFlow(ctx context.Context, r request.StoreFlow) (bridging.State, *errcode.Error) {
	action := Produce
	if r.Export != nil {
		action = Consume
	}
	t, fault := a.topic(action, r.Topic)
	if fault != nil {
		return bridging.State{}, fault
	}
	r.Owner = a.flowOwner()
	err := a.broker.StoreFlow(ctx, t, r.Change)
	if err != nil {
		return bridging.State{}, metadataError(err)
	}
	return a.flowState(ctx, request.FlowState{Topic: r.Topic, Name: r.Name})
}

// restoredTopics returns the topics that an import of the client's user has to complete after a restore.
func (a bridgeAdmin) restoredTopics(_ context.Context, r request.RestoredTopics) (bridging.Restored, *errcode.Error) {
	list := bridging.Restored{Topics: []string{}, Digests: true}
	hasTopics := a.broker.Topics().HasAny() // first, because a mirror stores its role before it creates a copy
	links := a.broker.Links().Current().Links
	list.Inactive, list.IsFenced = whyBridgesWait(links, a.svc.undecidedMirror(links), hasTopics)
	owner := a.flowOwner()
	for _, t := range a.broker.Topics().All() {
		f, _ := t.Meta.Bridging.Find(owner, r.Name)
		switch {
		case f.Import == nil || !f.Import.Restored || !a.May(Describe, Topic(t.Meta.Name)):
		case t.Set.IsKept:
			list.Kept = append(list.Kept, t.Meta.Name)
		default:
			list.Topics = append(list.Topics, t.Meta.Name)
		}
	}
	return list, nil
}

// whyBridgesWait returns bridging.Restored.Inactive and IsFenced. A cluster with topics keeps its bridges while its role is
// undecided, because a primary gets its mirror before the standby exists. In an empty cluster, a bridge would create a
// topic, and so keep the cluster from becoming the standby.
func whyBridgesWait(links switchover.Links, undecided string, hasTopics bool) (reason string, isFenced bool) {
	switch mirror, l := links.Inactive(); {
	case l.Role == switchover.Fenced:
		return "bridges are inactive, because a switchover of mirror " + mirror + " has fenced this cluster", true
	case mirror != "":
		return "bridges are inactive until this cluster is promoted, because it is the standby of mirror " + mirror, false
	case undecided != "" && !hasTopics:
		return "bridges are inactive, because this cluster has no topics, and may become the standby of mirror " + undecided, false
	}
	return "", false
}

// checkImport refuses the producer id of another user's import. With it, a client could move that import's position.
func (c *Client) checkImport(t *broker.Topic, producer int64) *errcode.Error {
	if !sequence.IsImport(producer) {
		return nil
	}
	for _, f := range t.Meta.Bridging.Flows {
		if f.Producer() == producer && f.Owner == c.flowOwner() {
			return nil
		}
	}
	return commitlog.UnknownImport(t.Meta.Name, producer)
}
