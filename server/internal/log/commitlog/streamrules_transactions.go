package commitlog

import (
	"context"

	"github.com/trunkline-mq/trunkline/internal/rules/offsetrange"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/removal"
	"github.com/trunkline-mq/trunkline/server/internal/log/txnstate"
)

// An inventory has only decided records: it ends at the oldest open transaction, and reads the later records from the
// log when that has ended. It skips markers and aborted records, so in an exact stream they become ordinary removals.
//
// Adding the records of a transaction at once was rejected, because an abort could not bring back what they replace.

// undecided refuses a record whose conditions or limits depend on the outcome of a transaction.
func undecided(address string) *errcode.Error {
	return errcode.New(errcode.StorageUnavailable, address+" has an open transaction, so its expectations and limits cannot be checked",
		"nothing was written; try again, or see trunkline transaction ls")
}

// decided returns the end of the records that an inventory may have, and the aborted ones that it has not seen.
func (sr *streamRules) decided(inv *inventory) (end record.Offset, aborted txnstate.Ranges, _ error) {
	end = inv.log.End() // first, because inUse is set before a transaction is written
	if !sr.txns.inUse() {
		return end, nil, nil
	}
	return sr.txns.tracker.Decided(max(inv.End(), inv.storedOutcomes))
}

// addDecided adds the decided records that an inventory lacks. The caller holds writeMu.
func (sr *streamRules) addDecided(ctx context.Context, inv *inventory) error {
	end, aborted, err := sr.decided(inv)
	if err != nil || end <= inv.End() { // the rebuild of the transactions needs writeMu, and wakes the loop afterwards
		return nil
	}
	return sr.replay(ctx, inv, withoutAborted{sr.removals.visible(), aborted}, end)
}

// causesEnd returns the end of the records from which the removals of an inventory follow. That includes later markers.
// The caller holds writeMu.
func (sr *streamRules) causesEnd(inv *inventory) record.Offset {
	if sr.txns.inUse() {
		return inv.log.End()
	}
	return inv.End()
}

// isBehind reports whether an open transaction keeps records from the inventory. The caller holds writeMu.
func (inv *inventory) isBehind() bool { return inv.End() < inv.log.End() }

// outcomes is what a new inventory needs of the transactions in its log.
type outcomes struct {
	stable  record.Offset // the high watermark in a log without transactions
	decided record.Offset // the end of such a log
	hidden  *removal.Feed // nil for such a log
}

// awaitOutcomes waits until the transactions of the leader's log are known.
func (sr *streamRules) awaitOutcomes(ctx context.Context, inv *inventory) (o outcomes, _ error) {
	err := sr.watchers.await(ctx, func() (bool, error) {
		o.decided = inv.log.End()
		sr.watermark.mu.Lock() // so that the stable offset of readers is not after the result
		defer sr.watermark.mu.Unlock()
		o.stable = sr.watermark.load()
		switch {
		case !sr.isCurrent(inv):
			return false, errOutdated
		case !sr.txns.inUse():
			return true, nil
		}
		var err error
		o.stable, o.hidden, err = sr.txns.tracker.Commit(o.stable)
		if err == nil {
			o.decided, _, err = sr.txns.tracker.Decided(o.decided)
		}
		return err == nil, sr.txns.tracker.Failure()
	})
	return o, err
}

// unreadEnd returns up to where an inventory may estimate the records without reading them.
func (o *outcomes) unreadEnd() record.Offset {
	if o.hidden == nil {
		return o.decided
	}
	return o.stable
}

// hiddenFrom returns the hidden offsets from an offset to the stable one.
func (o *outcomes) hiddenFrom(from record.Offset) offsetrange.List {
	if o.hidden == nil {
		return nil
	}
	return offsetrange.Missing(&o.hidden.Set, from, o.stable)
}

// withoutAborted is the selection of the records that are neither removed nor aborted.
type withoutAborted struct {
	removed *removal.Set
	aborted txnstate.Ranges
}

// Next implements selection.
func (s withoutAborted) Next(from record.Offset) record.Offset {
	for {
		live := s.removed.Next(from)
		from = s.aborted.Skip(live)
		if from == live {
			return live
		}
	}
}

// shownEndLocked returns the offset below which Removals.shown has all markers and aborted records of an exact stream.
func (sr *streamRules) shownEndLocked() (_ record.Offset, isKnown bool) {
	switch inv := sr.currentInventory(); {
	case inv == nil:
		return 0, false
	case len(inv.pending.causes) > 0:
		return inv.pending.causes[0].from, true
	default:
		return inv.pending.seen, true
	}
}
