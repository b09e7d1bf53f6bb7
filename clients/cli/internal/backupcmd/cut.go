package backupcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// needsCut reports whether a run may split a transaction, or lack both a job and its results. The latter needs a queue
// that deletes its finished jobs, and records that have arrived since the run read the ends. now has the present topics.
func needsCut(r *run, now backup.Topics) bool {
	copied := make(map[string][]backup.Log)
	for _, t := range r.Topics {
		copied[t.ID] = t.Logs
	}
	var hasQueue, hasGrown bool
	for _, t := range now.Topics {
		if t.UsesTransactions() {
			return true
		}
		hasQueue = hasQueue || t.IsQueue() && !slices.Contains(now.Copies, t.Name)
		hasGrown = hasGrown || !slices.Equal(endsOf(t.Logs), endsOf(copied[t.ID]))
	}
	return hasQueue && hasGrown
}

func endsOf(logs []backup.Log) (ends []record.Offset) {
	for _, l := range logs {
		ends = append(ends, l.End)
	}
	return ends
}

// advanceToCut moves a run to a later state that splits no transaction, and has each job or its results. It copies only what
// the logs have gained since, so that the cleaner has little time to pass the cut. now has the present topics.
//
// Queues are copied before the release, because they could then delete a job whose results the run leaves out.
func (b *backingUp) advanceToCut(ctx context.Context, r *run, now backup.Topics) error {
	queues, _ := splitQueues(now)
	if err := b.copyAll(ctx, &run{Number: r.Number}, queues); err != nil { // so that commits wait only for the newest jobs
		return err
	}
	var cut backup.Cut
	err := b.ask(ctx, b.client, "BACKUP CUT", nil, &cut)
	if errors.Is(err, errcode.Of(errcode.BadArgs)) {
		return errors.New("the server cannot keep transactions whole in a backup, or the jobs of a busy queue with their results; " +
			"upgrade it, or use the program trunkline of its version")
	}
	if err != nil {
		return err
	}
	b.isAtCut = true
	defer func() { b.isAtCut = false }()
	r.Groups = replaceGroups(r.Groups, cut.Groups)
	r.Missed = nil // the next copies find them again
	queues, others := splitQueues(cut.Topics)
	err = b.copyAll(ctx, r, queues)
	if cut.Hold != 0 {
		err = cmp.Or(err, b.ask(context.WithoutCancel(ctx), b.client, fmt.Sprint("BACKUP RELEASE ", cut.Hold), nil, nil))
	}
	if err != nil {
		return err
	}
	copied := r.Topics
	err = b.copyAll(ctx, r, others)
	r.Topics = append(r.Topics, copied...)
	return err
}

// splitQueues separates the work queues and interest streams from the other topics.
func splitQueues(all backup.Topics) (queues, others backup.Topics) {
	others = all
	others.Topics = nil
	for _, t := range all.Topics {
		if t.IsQueue() {
			queues.Topics = append(queues.Topics, t)
		} else {
			others.Topics = append(others.Topics, t)
		}
	}
	return queues, others
}

// replaceGroups returns the later states of groups, and the earlier states of the groups that have no later one.
func replaceGroups(earlier, later []backup.Group) []backup.Group {
	isReplaced := make(map[string]bool, len(later))
	for _, g := range later {
		isReplaced[g.Name] = true
	}
	return append(slices.DeleteFunc(earlier, func(g backup.Group) bool { return isReplaced[g.Name] }), later...)
}

// keepCut gives a later description of a log with transactions the end of the cut. It fails if the log has lost records
// because of others that the cut leaves out.
func (c *copying) keepCut(l *backup.CleanedLog) error {
	if l.Start > c.log.End || l.Reach > decidedEnd(c.log) {
		return fmt.Errorf("the cleaner has passed the transactions that the run has of %s: %w", c.address(), errChanged)
	}
	l.End = c.log.End
	l.Imports = c.log.Imports
	l.Undecided = c.log.Undecided
	return nil
}

// decidedEnd returns the first offset that a restore leaves out.
func decidedEnd(l *backup.Log) record.Offset {
	if len(l.Undecided) > 0 {
		return l.Undecided[0].From
	}
	return l.End
}
