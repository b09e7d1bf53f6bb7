package backupcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// copyReadable is copyRecords, without the attached topics. If b.unreadable is not nil, a tiered topic that cannot be read
// stays as the previous run has it, so that --keep does not delete its last copy.
func (b *backingUp) copyReadable(ctx context.Context, r *run) error {
	all := r.Topics
	b.hasTiered = slices.ContainsFunc(all, func(t topic) bool { return t.TierID != "" && !t.Attached })
	isApart := func(t topic) bool { return t.Attached || t.TierID != "" && b.unreadable != nil }
	if err := b.copyTopics(ctx, r, slices.DeleteFunc(slices.Clone(all), isApart)); err != nil {
		return err
	}
	r.Topics = nil
	for _, t := range all {
		var err error
		if t.Attached {
			b.note("topic %s is saved as an attachment, without its records; they are in object storage, and its next or present owner must back them up",
				t.Name)
		} else if isApart(t) {
			err = b.copyTopics(ctx, r, []topic{t})
		}
		if err == nil {
			r.Topics = append(r.Topics, t)
			continue
		}
		if !isTransient(err) || ctx.Err() != nil {
			return err
		}
		b.unreadable[t.ID] = fmt.Errorf("topic %s: %w", t.Name, err)
		if i := slices.IndexFunc(b.previous.Topics, func(earlier topic) bool { return earlier.ID == t.ID }); i >= 0 {
			earlier := b.previous.Topics[i]
			earlier.CopiedAt = cmp.Or(earlier.CopiedAt, b.previous.Began)
			r.Topics = append(r.Topics, earlier)
		}
	}
	return nil
}

func (b *backingUp) copyTopics(ctx context.Context, r *run, topics []topic) error {
	for _, t := range topics {
		for _, l := range t.Logs {
			if l.Unreadable != "" {
				return &trunkline.ServerError{Code: errcode.StorageUnavailable, Text: l.Unreadable}
			}
		}
	}
	return b.copyRecords(ctx, r, topics)
}

// errUnreadable returns nil unless a complete run lacks the newest records of tiered topics.
func (b *backingUp) errUnreadable(r *run) error {
	if len(b.unreadable) == 0 {
		return nil
	}
	b.note("Run %d is stored. For %s, it has at most the records of the previous run.", r.Number, count(len(b.unreadable), "unreadable tiered topic"))
	var all []error
	for _, id := range slices.Sorted(maps.Keys(b.unreadable)) {
		all = append(all, b.unreadable[id])
	}
	return errors.Join(all...)
}
