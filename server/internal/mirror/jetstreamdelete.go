package mirror

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/rules/offsetrange"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
)

const (
	// deletedListMax is the longest list of deleted sequences that Trunkline returns.
	deletedListMax = 100_000
	// The mirror asks nats-server for up to longListMax sequences, if there are at most longListShare for each message.
	// A scan needs a request for each message.
	longListMax   = 2_000_000
	longListShare = 20
)

// deletions tracks which deletions from the middle of a stream its copy has. They are identified by the number of
// messages that the source has ever deleted.
type deletions struct {
	applied int64
	scanned int64             // the number at the beginning of the present scan; 0: there is no scan
	rest    offsetrange.Range // of that scan
}

// followDeletions removes the copied messages that the source has deleted since. If there are too many deleted
// sequences to list, it scans the remaining messages instead, which can take several checks.
func (js *jetStreamSource) followDeletions(ctx context.Context, l *CopiedLog) (err error) {
	t := l.Topic
	d := &t.deletions
	state := &js.streamOf(t).state
	total := int64(state.Last) - state.Messages
	switch {
	case state.gaps() == 0 || l.End <= state.start():
		*d = deletions{applied: total}
	case d.applied == total, t.Local.Exact != setting.Exact:
	case l.hasSameCount(ctx, state): // only the start has moved
		*d = deletions{applied: total}
	case state.gaps() <= deletedListMax, !js.isTrunkline && state.gaps() <= min(longListShare*state.Messages, longListMax):
		err = js.removeListed(ctx, l, total)
	default:
		err = js.removeUnlisted(ctx, l, total)
	}
	if d.applied != total || t.Local.Exact == setting.ExactStarting {
		t.LacksDeletions = true
	}
	return err
}

// hasSameCount reports whether a complete copy has as many messages as its source, and therefore the same messages.
func (l *CopiedLog) hasSameCount(ctx context.Context, state *streamState) bool {
	var tail mirroring.Tail
	return l.End == state.Last && l.Topic.Target.Step(ctx, mirroring.StepTail, l.Place(), &tail) == nil && tail.Live == state.Messages
}

func (js *jetStreamSource) removeListed(ctx context.Context, l *CopiedLog, total int64) error {
	state, err := js.currentState(ctx, l.Topic, true)
	if err != nil {
		return err
	}
	if int64(len(state.Deleted)) < state.gaps() {
		return js.removeUnlisted(ctx, l, total)
	}
	var gaps offsetrange.List
	slices.Sort(state.Deleted)
	for _, sequence := range state.Deleted {
		gaps = gaps.Add(offsetrange.Range{From: sequence - 1, To: sequence})
	}
	err = l.remove(ctx, gaps)
	if err == nil {
		l.Topic.deletions = deletions{applied: total}
	}
	return err
}

func (js *jetStreamSource) removeUnlisted(ctx context.Context, l *CopiedLog, total int64) error {
	d := l.Topic.deletions
	if d.scanned == 0 {
		d.scanned = total
		d.rest = offsetrange.Range{From: l.Source().Start, To: l.End}
	}
	var gaps offsetrange.List
	for until := time.Now().Add(CopyTimeMin); d.rest.From < d.rest.To && time.Now().Before(until); {
		found, next, err := js.read(ctx, l, d.rest)
		if err != nil {
			return err
		}
		gaps = gapsBetween(gaps, found, offsetrange.Range{From: d.rest.From, To: next})
		d.rest.From = next
	}
	if _, err := js.checkGaps(ctx, l.Topic, gaps); err != nil {
		return err
	}
	if err := l.remove(ctx, gaps); err != nil {
		return err
	}
	if d.rest.From >= d.rest.To {
		d = deletions{applied: d.scanned}
	}
	l.Topic.deletions = d
	return nil
}

// checkGaps compares the gaps that a read has found with the source's own count, because nats-server also reports a
// message as missing if it cannot read the message. It returns the present start of the stream.
func (js *jetStreamSource) checkGaps(ctx context.Context, t *Topic, gaps offsetrange.List) (record.Offset, error) {
	state, err := js.currentState(ctx, t, false)
	if err == nil && gaps.CountIn(state.start(), state.Last) > state.gaps() {
		err = errors.New("the source has not returned all messages that it counts")
	}
	return state.start(), err
}

func (l *CopiedLog) remove(ctx context.Context, gaps offsetrange.List) error {
	return l.Topic.Target.Step(ctx, mirroring.StepRemove, mirroring.Removal{Place: l.Place(), Removed: backup.Ranges(gaps)}, nil)
}
