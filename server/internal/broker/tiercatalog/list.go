package tiercatalog

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// tierRequestTime limits a request that reads or changes many objects.
const tierRequestTime = 2 * time.Minute

// List describes the topics in the bucket.
func (tg *Tiering) List(ctx context.Context) (answer.TieredTopics, error) {
	list := answer.TieredTopics{URL: tg.opt.URL, Topics: []answer.TieredTopic{}}
	if err := tg.CheckStore(); err != nil {
		return list, err
	}
	ctx, cancel := context.WithTimeout(ctx, tierRequestTime)
	defer cancel()
	all, err := tg.search(ctx, "")
	if err != nil {
		return list, tg.explain(err)
	}
	served := tg.byTierID()
	for i := range all {
		list.Topics = append(list.Topics, tg.show(ctx, &all[i], served[all[i].ID]))
	}
	slices.SortStableFunc(list.Topics, func(a, b answer.TieredTopic) int { return strings.Compare(a.Name, b.Name) })
	return list, nil
}

// search is List without the topics that this cluster is about to mark as deleted.
func (tg *Tiering) search(ctx context.Context, wanted string) ([]Topic, error) {
	deletions, err := tg.owner.Deletions(ctx)
	if err != nil {
		return nil, errcode.From(err, errcode.MetadataUnavailable)
	}
	all, err := List(ctx, tg.bucket, wanted)
	return slices.DeleteFunc(all, func(t Topic) bool {
		isDecided := slices.ContainsFunc(deletions, func(d catalog.TierDeletion) bool { return d.ID == t.ID && d.Owner == t.Owner })
		return isDecided && tg.owner.Owns(ctx, t.Owner, false) == nil
	}), err
}

// byTierID returns a served topic for each tier id. It prefers one that is not attached.
func (tg *Tiering) byTierID() map[string]*Served {
	served := make(map[string]*Served)
	for _, t := range tg.topics.Tiered() {
		if served[t.Meta.Tier.ID] == nil || !t.IsAttached() {
			served[t.Meta.Tier.ID] = t
		}
	}
	return served
}

// show describes a topic of the bucket. served may be nil.
func (tg *Tiering) show(ctx context.Context, t *Topic, served *Served) answer.TieredTopic {
	shown := answer.TieredTopic{Name: t.Name, ID: t.ID, Partitions: t.Partitions, Offsets: t.Offsets, Bytes: t.Bytes, State: answer.TierDetached}
	shown.Released = t.IsReleased
	if t.CopyOf != t.ID {
		shown.CopyOf = t.CopyOf
	}
	if t.Written > 0 {
		shown.Written = time.UnixMilli(t.Written).UTC().Format(time.RFC3339)
	}
	if t.Damage != nil {
		shown.Error = t.Damage.Error()
	}
	if served == nil || served.Meta.Tier.ID != t.ID {
		return shown
	}
	shown.Topic = served.Meta.Name
	switch owner := served.Meta.Tier.Owner; {
	case served.IsAttached():
		shown.State = answer.TierAttached
	case t.IsShared, cmp.Or(t.Owner, owner) != owner, IsNotOwned(tg.owner.Owns(ctx, owner, false)):
		shown.State = answer.TierFrozen
	default:
		shown.State = answer.TierOwned
	}
	return shown
}

// find returns the topic of the bucket that a request means.
func (tg *Tiering) find(ctx context.Context, r *request.Attach) (Topic, error) {
	all, err := tg.search(ctx, r.Source)
	if err != nil {
		return Topic{}, err
	}
	target := tg.topics.Lookup(cmp.Or(r.As, r.Source))
	var ids []string
	for _, t := range all {
		isOwn := target != nil && target.Meta.Tier.ID == t.ID
		wasChosen := isOwn && (target.IsAttached() || target.Meta.Closed && target.Meta.OriginTier == "")
		// If a restored copy needs a takeover itself, the name is ambiguous.
		isOriginal := r.TakesOver && target != nil && target.isCopyOf(t.ID) && tg.owner.CheckTopic(ctx, target.Meta.Tier) == nil
		if len(all) == 1 || wasChosen || isOriginal {
			return t, t.Damage
		}
		id := t.ID
		if t.CopyOf != "" {
			id += " (a restored copy)"
		}
		ids = append(ids, id)
	}
	if len(ids) > 0 {
		what := fmt.Sprintf("object storage has %d topics named %s, with the ids %.400s", len(ids), r.Source, strings.Join(ids, ", "))
		return Topic{}, errcode.New(errcode.BadArgs, what, "name one by its id; trunkline tier ls describes them")
	}
	if t := tg.topics.Lookup(r.Source); t != nil && t.Meta.Tier.ID != "" { // it has another name there
		return tg.inspect(ctx, t)
	}
	return Topic{}, errcode.New(errcode.UnknownTopic, fmt.Sprintf("object storage %s has no topic %s", tg.opt.URL, errcode.Clip(r.Source)),
		"trunkline tier ls shows its topics")
}

// inspect reads the state of a served topic from the bucket. Its metadata replace a lost description.
func (tg *Tiering) inspect(ctx context.Context, t *Served) (Topic, error) {
	d, err := ReadDescription(ctx, tg.bucket, t.Meta.Tier.ID)
	if IsDamage(err) {
		d = DescriptionOf(t.Meta)
	} else if err != nil {
		return Topic{}, err
	}
	return Inspect(ctx, tg.bucket, d)
}
