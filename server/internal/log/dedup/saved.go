package dedup

import (
	"context"
	"errors"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// The file of trimmed ids also takes those whose records the cleaner removes.

// SaveIDs saves the ids of the committed records in [from, end) that are within the window.
func (t *Tracker) SaveIDs(ctx context.Context, l Log, from, end record.Offset) error {
	if t.opt.Dir.Path == "" {
		return nil
	}
	err := t.lockTrimmed(ctx)
	if err != nil {
		return err
	}
	defer t.unlockTrimmed()
	var ids []byte
	since := time.Now().Add(-t.opt.Window()).UnixMilli()
	recent := max(l.WrittenSince(time.UnixMilli(since)), record.Offset(t.idsFrom.Load())) // whatever the timestamps are
	recent = min(recent, l.FirstSince(ctx, since))
	err = l.Scan(ctx, max(from, l.Stats().LogStart, recent), end, func(b record.Batch) {
		eachID(b, func(e entry) {
			if e.offset < end && e.ms >= since {
				ids = e.append(ids)
			}
		})
	})
	return errors.Join(err, t.appendTrimmed(ids))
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
