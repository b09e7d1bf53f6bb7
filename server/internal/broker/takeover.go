package broker

import (
	"context"
	"errors"
	"fmt"

	"github.com/trunkline-mq/trunkline/internal/setting"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/broker/tiered"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// takeOver makes this cluster the owner of a topic. Until the last step the topic is attached, so it takes no record while
// the former owner can still upload. It updates a.source.
func (at *Attachments) takeOver(ctx context.Context, a *attachment, discardLocal bool) (*Topic, error) {
	tg := at.tiering
	if err := at.levels.Prepare(Level7, tierFeature); err != nil { // before an owner is stored
		return nil, err
	}
	if err := at.checkUnowned(ctx, a); err != nil {
		return nil, err
	}
	owner, err := tg.prepareOwner(ctx, func(string) bool { return false }) // the topic shows that this is the right bucket
	if err != nil {
		return nil, err
	}
	owned := catalog.Tier{ID: a.source.ID, Owner: owner}
	if err := at.awaitNoDeletion(ctx, owned); err != nil {
		return nil, err
	}
	t := at.topics.Lookup([]byte(a.name))
	if t != nil && t.Meta.Tier == owned { // a repetition must not interrupt the publishers
		err := at.syncAll(ctx, t)
		if !errors.Is(err, errMismatch) && !mayDiscard(err, discardLocal) {
			return t, err
		}
	}
	t, err = at.serveInstead(ctx, t, a, discardLocal)
	if err != nil {
		return nil, err
	}
	if err := tiered.TakeOver(ctx, tg.bucket, owned, t.Current().Meta.Partitions); err != nil {
		return nil, err
	}
	a.source, err = tg.inspect(ctx, t.Current())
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
	last := Alteration{tier: owned, Settings: a.keepRetention}
	if by := a.source.Plan.By(); by != t.Current().Meta.Plan.By() { // keys stay where the former owner has put them last
		last.Partitioner = by
		last.AcceptReorder = true
	}
	return t, at.alterAttached(ctx, t, last)
}

// mayDiscard reports whether a takeover replaces the local topic after an error of syncAll.
func mayDiscard(err error, discardLocal bool) bool {
	return discardLocal && (errors.Is(err, errMismatch) || errors.Is(err, errNoLeader))
}

// serveInstead is serve for a name that may have a topic t which is not attached.
func (at *Attachments) serveInstead(ctx context.Context, t *Topic, a *attachment, discardLocal bool) (*Topic, error) {
	if t != nil && !t.IsAttached() {
		if err := at.changer.alter(ctx, at.topics.lookupSame(t), a.name, Alteration{tier: attachedTo(a.source.ID)}); err != nil {
			return nil, err
		}
	}
	t, err := at.serve(ctx, a)
	if !mayDiscard(err, discardLocal) {
		return t, err
	}
	at.tiering.log.Warn("a takeover discards the local records of a topic", "topic", a.name, "reason", err)
	raiseRetention(&a.set, &t.Current().Set)
	if err := at.changer.detach(ctx, t); err != nil {
		return nil, err
	}
	return at.serve(ctx, a)
}

// keepRetention raises the limits to those of the former owner. Outdated ones would delete records that it has kept.
func (a *attachment) keepRetention(set *setting.Topic) *errcode.Error {
	raiseRetention(set, &a.set)
	return nil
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
	store, err := at.metadata.connect(ctx)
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
