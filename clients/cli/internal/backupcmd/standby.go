package backupcmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// copiesPause is the time between two requests for the state of a standby's copies.
const copiesPause = 200 * time.Millisecond

const splitRisk = "lack a part of a transaction, or the results of a finished job"

// mustCheckCopies reports whether a standby may have a part of a transaction, or lack both a job and its results, without
// the operator's consent.
func (b *backingUp) mustCheckCopies(now backup.Topics) bool {
	return !b.allowsSplit && slices.ContainsFunc(now.Topics, func(t backup.Topic) bool {
		return (t.UsesTransactions() || t.IsQueue()) && slices.Contains(now.Copies, t.Name)
	})
}

// advanceToWholeCut is advanceToCut, also for a standby. A standby copies each partition by itself, so its transactions and
// results are certainly whole only while it has everything of its primary. One check before the cut shows that the groups
// have the offsets of all copied transactions. Another check after the cut shows that the primary has no further records.
func (b *backingUp) advanceToWholeCut(ctx context.Context, r *run, now backup.Topics) error {
	if !b.mustCheckCopies(now) {
		return b.advanceToCut(ctx, r, now)
	}
	deadline := time.Now().Add(b.wait)
	before, err := b.awaitCopies(ctx, deadline)
	for err == nil {
		if err := b.advanceToCut(ctx, r, now); err != nil {
			return err
		}
		var after backup.PrimaryCheck
		after, err = b.awaitCopies(ctx, time.Now().Add(b.wait))
		if err != nil || r.hasEnds(before) && r.hasEnds(after) {
			return err
		}
		if time.Now().After(deadline) {
			return b.errMaySplit("the primary keeps receiving records")
		}
		before = after
	}
	return err
}

// awaitCopies waits for a check of the primary that begins after the call, and finds nothing missing.
func (b *backingUp) awaitCopies(ctx context.Context, deadline time.Time) (backup.PrimaryCheck, error) {
	for begin := time.Now(); ; {
		var copies backup.PrimaryCheck
		waited := time.Since(begin)
		err := b.ask(ctx, b.client, "BACKUP COPIES", nil, &copies)
		if errors.Is(err, errcode.Of(errcode.BadArgs)) {
			return copies, errors.New("this standby may " + splitRisk + ", and its version cannot check that; " +
				"upgrade it, back up the primary, or accept this with --allow-split")
		}
		if err != nil {
			return copies, err
		}
		switch {
		case copies.Pending != "":
		case copies.CheckedSeconds < waited.Seconds():
			return copies, nil
		default:
			copies.Pending = "the primary has not been checked yet"
		}
		if time.Now().After(deadline) {
			return copies, b.errMaySplit(copies.Pending)
		}
		if waited >= 2*stableQuiet {
			b.warn(errors.New("the standby may still " + splitRisk))
		}
		if err := backoff.Sleep(ctx, copiesPause); err != nil {
			return copies, err
		}
	}
}

// hasEnds reports whether a run ends where the primary did.
func (r *run) hasEnds(copies backup.PrimaryCheck) bool {
	matched := 0
	for _, t := range r.Topics {
		if ends, ok := copies.Ends[t.ID]; ok && slices.Equal(ends, endsOf(t.Logs)) {
			matched++
		}
	}
	return matched == len(copies.Ends)
}

func (b *backingUp) errMaySplit(reason string) error {
	return fmt.Errorf("no run is stored, because after %s this standby may still %s: %s; "+
		"back up the primary, raise --wait, or accept this with --allow-split", b.wait, splitRisk, reason)
}
