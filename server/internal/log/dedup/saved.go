package dedup

import (
	"context"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// The file of trimmed ids also takes those whose records the cleaner removes.

// SaveIDs saves the ids of the committed records in [from, end) that are within the window.
func (t *Tracker) SaveIDs(ctx context.Context, l Log, from, end record.Offset) error {
	_, err := t.saveIDs(ctx, l, from, end)
	return err
}

// saveIDs also returns the offset from which a later call can continue.
func (t *Tracker) saveIDs(ctx context.Context, l Log, from, end record.Offset) (record.Offset, error) {
	if t.opt.Dir.Path == "" {
		return from, nil
	}
	err := t.lockTrimmed(ctx)
	if err != nil {
		return from, err
	}
	defer t.unlockTrimmed()
	var ids []byte
	next := from
	since := time.Now().Add(-t.opt.Window()).UnixMilli()
	recent := max(l.WrittenSince(time.UnixMilli(since)), record.Offset(t.idsFrom.Load())) // whatever the timestamps are
	recent = min(recent, l.FirstSince(ctx, since))
	err = l.Scan(ctx, max(from, l.Stats().LogStart, recent), end, func(b record.Batch) {
		next = min(b.NextOffset(), end)
		eachID(b, func(e entry) {
			if e.offset < end && e.ms >= since {
				ids = e.append(ids)
			}
		})
	})
	if err := t.appendTrimmed(ids); err != nil {
		return from, err
	}
	return next, err
}

// addSaved adds the saved ids below an offset, during a rebuild.
func (s *State) addSaved(end record.Offset, now time.Time) {
	for len(s.unread) > 0 && s.unread[0].offset < end {
		e := s.unread[0]
		s.IDs.Add(e.id, e.offset, e.timeAtMost(now))
		s.unread = s.unread[1:]
	}
	if len(s.unread) == 0 {
		s.unread = nil
	}
}
