package tiercatalog

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
)

// takeOver makes this cluster the owner of a topic. Until the last step the topic is attached, so it takes no record while
// the former owner can still upload. It updates a. The result of a dry run may be nil.
func (at *Attachments) takeOver(ctx context.Context, a *attachment, r *request.Attach) (*Served, error) {
	tg := at.tiering
	t := at.topics.Lookup(a.name)
	plan, err := at.planTakeover(ctx, t, a, r.DiscardLocal)
	if err != nil || r.DryRun {
		return t, err
	}
	if !r.Force {
		if err := at.checkReleased(ctx, a); err != nil {
			return nil, err
		}
	}
	isReleased := slices.ContainsFunc(a.source.Parts, func(p Part) bool { return p.Released })
	isOwned := t != nil && !plan.isForeign && t.Meta.Tier == catalog.Tier{ID: a.source.ID, Owner: a.source.Owner}
	if isOwned && t.Meta.Closed && !isReleased { // this cancels a release without a write to the bucket, which may be full
		a.warnings = nil
		return t, at.changer.Alter(ctx, t, Change{State: setClosed(false), NeedsClosed: true})
	}
	owner, err := tg.prepareOwner(ctx, func(string) bool { return false }) // the topic shows that this is the right bucket
	if err != nil {
		return nil, err
	}
	owned := catalog.Tier{ID: a.source.ID, Owner: owner}
	if err := at.awaitNoDeletion(ctx, owned); err != nil {
		return nil, err
	}
	if t != nil && t.Meta.Tier == owned && !isReleased { // a repetition must not interrupt the publishers
		err := at.syncAll(ctx, t)
		if !errors.Is(err, errMismatch) && !mayDiscard(err, r.DiscardLocal) {
			a.warnings = nil
			return t, err
		}
	}
	t, err = at.serveInstead(ctx, t, a, r.DiscardLocal)
	if err != nil {
		return nil, err
	}
	t = t.Current()
	if err := TakeOver(ctx, tg.bucket, &a.source, owner, t.successors(ctx)); err != nil {
		return nil, err
	}
	a.source, err = tg.inspect(ctx, t)
	if err != nil {
		return nil, err
	}
	if a.source.Owner != owner || a.source.IsShared {
		return nil, errors.New("another cluster has changed the topic during the takeover")
	}
	if err := at.catchUp(ctx, t, a); err != nil {
		return nil, err
	}
	a.source.Name = a.name
	return t, at.own(ctx, t.Current(), a, plan)
}

// own ends a takeover: the topic gets the state of its former owner, and accepts records.
func (at *Attachments) own(ctx context.Context, t *Served, a *attachment, plan takeoverPlan) error {
	inherits := a.source.Cluster != "" && (plan.isForeign || t.Meta.ID != plan.topicID || t.Meta.IsMerging())
	state, err := takenBridging(ctx, t, &a.source, inherits)
	if err != nil {
		return err
	}
	last := Change{Tier: catalog.Tier{ID: a.source.ID, Owner: a.source.Owner}}
	last.Settings = func(set *setting.Topic) *errcode.Error {
		*set = a.takenSettings(*set, plan.isForeign)
		return nil
	}
	last.State = func(m *catalog.Topic) {
		m.Bridging = state
		m.Plan.Reorders = max(m.Plan.Reorders, a.source.Plan.Reorders) // the positions of imports refer to it
		m.Closed = false
		m.RetentionPaused = m.RetentionPaused || plan.pausesRetention
		if m.IsMerging() {
			forgetOrigin(m)
		}
		if inherits {
			m.Seal = a.source.Seal
		}
	}
	if plan.isForeign {
		last.Stream = renameStream(a.source.Stream, address.Fold(a.name))
	}
	if err := last.followPartitioner(t, &a.source.Description); err != nil {
		return err
	}
	return at.alterAttached(ctx, t, last)
}

// mayDiscard reports whether a takeover replaces the local topic after an error of syncAll.
func mayDiscard(err error, discardLocal bool) bool {
	return discardLocal && (errors.Is(err, errMismatch) || errors.Is(err, errNoLeader))
}

// serveInstead is serve for a name that may have a topic t which is not attached.
func (at *Attachments) serveInstead(ctx context.Context, t *Served, a *attachment, discardLocal bool) (*Served, error) {
	if t != nil && t.isCopyOf(a.source.ID) {
		if err := at.closeCopy(ctx, t, &a.source); err != nil {
			return nil, err
		}
	}
	if t != nil && !t.IsAttached() {
		if err := at.changer.Alter(ctx, t, Change{Tier: AttachedTo(a.source.ID), State: setClosed(true)}); err != nil {
			return nil, err
		}
	}
	t, err := at.serve(ctx, a)
	if !mayDiscard(err, discardLocal) {
		return t, err
	}
	at.tiering.log.Warn("a takeover discards the local records of a topic", "topic", a.name, "reason", err)
	raiseRetention(&a.set, t.Current().Set)
	if err := at.alterAttached(ctx, t, Change{State: setClosed(true)}); err != nil { // so the deletion keeps the logs
		return nil, err
	}
	if err := at.changer.Detach(ctx, t); err != nil {
		return nil, err
	}
	return at.serve(ctx, a)
}

// takenSettings returns the settings of a topic after its takeover. The higher limits of retention apply, because outdated
// ones would delete records that the other side has kept. The settings for replicas and disks belong to this cluster.
func (a *attachment) takenSettings(local setting.Topic, isForeign bool) setting.Topic {
	raiseRetention(&local, &a.set)
	if !isForeign {
		return local
	}
	set := a.set
	set.RetentionTime = local.RetentionTime
	set.RetentionBytes = local.RetentionBytes
	set.Replicas = local.Replicas
	set.MinInSync = local.MinInSync
	set.Tier = local.Tier
	set.SegmentBytes = local.SegmentBytes
	set.SegmentTime = local.SegmentTime
	return set
}

func raiseRetention(set, other *setting.Topic) {
	if theirs := other.RetentionTime; set.RetentionTime != 0 && (theirs == 0 || theirs > set.RetentionTime) {
		set.RetentionTime = theirs
	}
	if theirs := other.RetentionBytes; set.RetentionBytes >= 0 && (theirs < 0 || theirs > set.RetentionBytes) {
		set.RetentionBytes = theirs
	}
}

// checkUnowned refuses a history that another topic of this cluster continues.
func (at *Attachments) checkUnowned(ctx context.Context, a *attachment) error {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	store, err := at.tiering.opt.Metadata(ctx)
	if err != nil {
		return err
	}
	contents, err := catalog.Load(ctx, store)
	if err != nil {
		return errcode.From(err, errcode.MetadataUnavailable)
	}
	for _, t := range contents.Topics {
		if t.Tier.ID == a.source.ID && !t.Tier.Attached && t.Name != a.name {
			return errcode.New(errcode.TopicExists, fmt.Sprintf("topic %s of this cluster has that history", t.Name),
				"use that topic; trunkline tier attach --as gives a second, read-only one")
		}
	}
	return nil
}

// awaitNoDeletion waits until the controller has given up an earlier deletion, which a takeover would make possible.
func (at *Attachments) awaitNoDeletion(ctx context.Context, owned catalog.Tier) error {
	ctx, cancel := context.WithTimeout(ctx, syncTime)
	defer cancel()
	for try := 1; ; try++ {
		isDeleting, err := at.tiering.owner.IsDeleting(ctx, owned)
		if err != nil {
			return errcode.From(err, errcode.MetadataUnavailable)
		}
		if !isDeleting {
			return nil
		}
		if syncPauses.Wait(ctx, try) != nil {
			return errcode.New(errcode.StorageUnavailable, "an earlier deletion of this topic is pending", "try again; trunkline doctor shows what delays it")
		}
	}
}

// successors describes the local logs of an attached topic. The end of an offline log is 0.
func (t *Served) successors(ctx context.Context) (all []tier.Successor) {
	for _, end := range t.Ends(ctx) {
		all = append(all, tier.Successor{End: end, IsCopy: t.Meta.IsMerging()})
	}
	return all
}
