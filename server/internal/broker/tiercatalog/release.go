package tiercatalog

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// releaseTime is below the silence after which clients give their connection up.
const releaseTime = time.Minute

func setClosed(isClosed bool) func(*catalog.Topic) {
	return func(m *catalog.Topic) { m.Closed = isClosed }
}

// Release ends the writes to a topic, uploads all its records, and leaves it attached, so that another cluster can take it
// over without a loss. After an error the topic may be read-only: a repetition continues, and a takeover cancels the release.
func (at *Attachments) Release(ctx context.Context, t *Served) (shown answer.TieredTopic, _ error) {
	tg := at.tiering
	if t.Meta.Tier.ID == "" {
		return shown, errcode.New(errcode.BadSetting, fmt.Sprintf("topic %s is not tiered", t.Meta.Name),
			"set tier=on first, or move it with trunkline backup and trunkline restore")
	}
	if fault := t.Set.CheckWritable(t.Meta.Name); fault != nil {
		return shown, fault
	}
	ctx, cancel := context.WithTimeout(ctx, releaseTime)
	defer cancel()
	wasAttached := t.IsAttached()
	if !wasAttached {
		if err := at.release(ctx, t); err != nil {
			return shown, tg.explain(err)
		}
	}
	source, err := tg.inspect(ctx, t.Current())
	if err != nil {
		return shown, tg.explain(err)
	}
	if wasAttached && !source.IsReleased {
		return shown, errcode.New(errcode.NotSupported, fmt.Sprintf("topic %s is only attached here", t.Meta.Name), "release it in the cluster that owns it")
	}
	return tg.show(ctx, &source, t.Current()), nil
}

func (at *Attachments) release(ctx context.Context, t *Served) error {
	owner := at.tiering.owner
	if err := owner.CheckTopic(ctx, t.Meta.Tier); err != nil {
		return err
	}
	if err := at.tiering.probe(ctx); err != nil { // with a full or failing bucket, the publishers would stop in vain
		return err
	}
	closing := func(m *catalog.Topic) {
		m.Closed = true
		forgetOrigin(m) // so the takeover that cancels the release of a restored copy means that copy
	}
	if err := at.changer.Alter(ctx, t, Change{State: closing}); err != nil {
		return err
	}
	t = t.Current()
	if t.Meta.Grow != nil {
		return ErrOvertaken
	}
	if err := owner.Describe(ctx, t.Meta.Name, t.Meta.Tier); err != nil {
		return err
	}
	err := ForEach(ctx, int(t.Meta.Partitions), func(ctx context.Context, id int) error { return at.releasePartition(ctx, t, id) })
	if err != nil {
		return err
	}
	return at.changer.Alter(ctx, t, Change{Tier: AttachedTo(t.Meta.Tier.ID), State: setClosed(false), NeedsClosed: true})
}

// releasePartition waits for open transactions, uploads and elections.
func (at *Attachments) releasePartition(ctx context.Context, t *Served, id int) error {
	reason := "its leader has not answered"
	for try := 1; ; try++ {
		result, err := at.askLeader(ctx, t, id, true)
		if err == nil && result == (SyncResult{}) {
			return nil
		}
		if ctx.Err() == nil {
			reason = cmp.Or(result.Mismatch, result.Failure, fmt.Sprint(err))
		}
		if result.Mismatch != "" || syncPauses.Wait(ctx, try) != nil {
			return errcode.New(errcode.StorageUnavailable, fmt.Sprintf("the release of %s is incomplete: %s", t.address(id), reason),
				"the topic is read-only until you repeat the request, or cancel the release with trunkline tier takeover "+errcode.Quote(t.Meta.Name))
		}
	}
}
