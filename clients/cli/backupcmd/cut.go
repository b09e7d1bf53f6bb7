package backupcmd

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/request/backup"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// advanceToCut moves a run that may split transactions to a later state that splits none. It copies only what the logs
// have gained since, so that the cleaner has little time to pass the cut.
//
// Queues stay as they were copied. A later copy could lack a job that a transaction after the cut has acknowledged.
func (b *backingUp) advanceToCut(ctx context.Context, r *run) error {
	var cut backup.Cut
	err := b.ask(ctx, b.client, "BACKUP CUT", nil, &cut)
	if errors.Is(err, errcode.Of(errcode.BadArgs)) {
		return errors.New("the server cannot keep transactions whole in a backup; upgrade it, or use the program trunkline of its version")
	}
	if err != nil {
		return err
	}
	r.Groups = replaceGroups(r.Groups, cut.Groups)
	queues := make(map[string]topic)
	for _, t := range r.Topics {
		if t.IsQueue() {
			queues[t.ID] = t
		}
	}
	r.Missed = slices.DeleteFunc(r.Missed, func(m missed) bool { // the next copy finds those of the other topics again
		return !slices.ContainsFunc(r.Topics, func(t topic) bool { return t.Name == m.Topic && t.IsQueue() })
	})
	var kept []topic
	cut.Topics.Topics = slices.DeleteFunc(cut.Topics.Topics, func(t backup.Topic) bool {
		earlier, isKept := queues[t.ID]
		if isKept {
			kept = append(kept, earlier)
		}
		return isKept
	})
	b.isAtCut = true
	defer func() { b.isAtCut = false }()
	err = b.copyAll(ctx, r, cut.Topics)
	r.Topics = append(r.Topics, kept...)
	return err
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
