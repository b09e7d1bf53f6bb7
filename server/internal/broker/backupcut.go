package broker

import (
	"context"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// MarkUndecided completes the result of Topics with the records of open transactions. No transaction may have been
// committed since the call of Topics.
func (bk *Backups) MarkUndecided(ctx context.Context, topics []backup.Topic) error {
	tasks, ctx := errgroup.WithContext(ctx)
	tasks.SetLimit(refreshAtOnce)
	for _, t := range topics {
		for id := range t.Logs {
			if t.Logs[id].Transactions {
				tasks.Go(func() error { return bk.markUndecided(ctx, &t, partition.ID(id)) })
			}
		}
	}
	return tasks.Wait()
}

func (bk *Backups) markUndecided(ctx context.Context, t *backup.Topic, id partition.ID) error {
	_, p, fault := bk.find(ctx, t.ID, id)
	if fault != nil {
		return fault
	}
	l := &t.Logs[id]
	reply, fault := p.Ask(ctx, commitlog.Question{Action: commitlog.AskUndecided, Offsets: []record.Offset{l.End}})
	if fault != nil {
		return fault
	}
	// A log that ends before its open transactions needs no wait for them. The positions of imports need the end.
	needsEnd := reply.IsInterleaved || l.Imports != nil
	if len(reply.Undecided) > 0 && !needsEnd {
		l.End = max(reply.Undecided[0].From, l.Start)
		return nil
	}
	l.Undecided = reply.Undecided
	return nil
}
