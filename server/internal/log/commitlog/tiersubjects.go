package commitlog

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/subjectlist"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
)

// Search has the arguments of UploadedSubjects for the leader.
type Search struct {
	Offset   record.Offset `json:"offset"`
	Patterns [][]byte      `json:"patterns"` // they need not be UTF-8
	Ahead    int           `json:"ahead,omitempty"`
	Patience time.Duration `json:"patience,omitempty"`
}

// UploadedSubjects works like tier.Log.Subjects at any broker. The result may lack the subjects that f does not select.
func (tr *Tiering) UploadedSubjects(ctx context.Context, leader Asker, off record.Offset, f subjectlist.Filter, ahead int) (tier.Subjects, error) {
	if t := tr.leaderLog(); t != nil {
		t.awaitManifest(ctx)
		return t.cold.Subjects(ctx, off, ahead)
	}
	search := Search{Offset: off, Ahead: ahead, Patience: tier.PatienceOf(ctx)}
	for i := range f {
		search.Patterns = append(search.Patterns, []byte(f.Name(i)))
	}
	reply, fault := leader.Ask(ctx, Question{Action: AskSubjects, Search: &search})
	found := reply.Subjects
	switch {
	case fault != nil:
		return found, fault
	case off < found.Base || off >= found.Next:
		return found, fmt.Errorf("the leader has sent the subjects of the offsets %d to %d for offset %d", found.Base, found.Next-1, off)
	}
	return found, nil
}

func (tr *Tiering) answerSearch(ctx context.Context, s *Search) (Reply, error) {
	t := tr.leaderLog()
	if t == nil {
		return Reply{}, notLeader(tr.cfg.address)
	}
	found, err := t.cold.Subjects(tier.WithPatience(ctx, s.Patience), s.Offset, s.Ahead)
	if err != nil {
		return Reply{}, err
	}
	var patterns []string
	for _, pattern := range s.Patterns {
		patterns = append(patterns, string(pattern))
	}
	found.List, err = found.List.Select(subjectlist.NewFilter(patterns))
	return Reply{Subjects: found}, err
}

// lastOfSubject is the newest record of a subject in a tiered log. The inventory has only the local records, and the
// writer must not wait for the bucket. So the publisher searches before it queues a record with an expectation.
type lastOfSubject struct {
	inventory *inventory
	end       record.Offset // of the searched records
	offset    record.Offset // -1: there is none
	err       error
}

// expectationWait limits how long a publish waits for each download, because later publishes wait meanwhile.
const expectationWait = 2 * time.Second

// findLastOf returns nil unless this broker leads a tiered partition, and has an inventory.
func (tr *Tiering) findLastOf(inv *inventory, subject []byte) *lastOfSubject {
	t := tr.leaderLog()
	if t == nil || inv == nil {
		return nil
	}
	last := &lastOfSubject{inventory: inv, offset: -1}
	for { // again, because records can be evicted during a search
		searched := last.end
		inv.mu.RLock()
		found := inv.Last(subject)
		start := inv.start
		last.end = inv.End()
		inv.mu.RUnlock()
		needsBucket := found < 0 && searched < start && !address.HasWildcard(subject)
		if needsBucket {
			found, last.err = t.lastUploaded(tier.WithPatience(tr.ctx, expectationWait), string(subject), searched, start)
		}
		last.offset = max(last.offset, found)
		if !needsBucket || last.err != nil {
			return last
		}
	}
}

// lastUploaded returns the newest record of a subject in the objects that overlap [from, end), or -1.
func (t *tieredLog) lastUploaded(ctx context.Context, subject string, from, end record.Offset) (record.Offset, error) {
	t.awaitManifest(ctx)
	f := subjectlist.NewFilter([]string{subject})
	last := record.Offset(-1)
	for ahead := 0; last < 0 && end > max(from, t.LogStart()); ahead-- {
		found, err := t.cold.Subjects(ctx, end-1, ahead)
		if err != nil {
			return -1, err
		}
		err = found.List.Find(f, func(name []byte, records []uint32) {
			if string(name) == subject && len(records) > 0 {
				last = found.Base + record.Offset(records[len(records)-1])
			}
		})
		if err != nil {
			return -1, err
		}
		end = found.Base
	}
	return last, nil
}

var errSearchOutdated = errors.New("the log has changed during the search")

// evictedLast returns the newest record of a subject that the inventory lacks, or -1. found may be nil.
func (dd *Deduplicator) evictedLast(inv *inventory, found *lastOfSubject) (record.Offset, *errcode.Error) {
	start := dd.wholeLog().LogStart()
	var cause error
	switch {
	case inv.start <= start || dd.cfg.settings().Tier == nil:
		return -1, nil
	case found == nil || found.inventory != inv || found.end < inv.start:
		cause = errSearchOutdated
	case found.err != nil:
		cause = found.err
	case found.offset < start:
		return -1, nil
	default:
		return found.offset, nil
	}
	what := "the last message of the subject is not known: " + errcode.From(cause, errcode.StorageUnavailable).What
	return -1, errcode.New(errcode.StorageUnavailable, what, "nothing was written; try again")
}
