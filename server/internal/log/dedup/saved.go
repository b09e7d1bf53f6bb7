package dedup

import (
	"context"
	"errors"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// The file of trimmed ids also takes those that a rebuild would miss in the rest of the log: the cleaner removes their
// records, or these have old timestamps of a client.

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
	err = l.Scan(ctx, max(from, l.Stats().LogStart, l.FirstSince(ctx, since)), end, func(b record.Batch) {
		eachID(b, func(e entry) {
			if e.offset < end && e.ms >= since {
				ids = e.append(ids)
			}
		})
	})
	return errors.Join(err, t.appendTrimmed(ids))
}

// SaveArrival saves the ids of a batch with the present time, if its oldest timestamp would shorten their window. No
// truncation must be able to remove the batch.
func (t *Tracker) SaveArrival(b record.Batch, oldest int64) {
	now := time.Now()
	if t.opt.Dir.Path == "" || oldest >= now.Add(-max(t.opt.Window()/16, time.Second)).UnixMilli() {
		return
	}
	var ids []byte
	eachID(b, func(e entry) {
		e.ms = now.UnixMilli()
		ids = e.append(ids)
	})
	ctx, cancel := context.WithTimeout(context.Background(), t.opt.Timeout)
	defer cancel()
	err := t.lockTrimmed(ctx)
	if err == nil {
		err = t.appendTrimmed(ids)
		t.unlockTrimmed()
	}
	if err != nil {
		t.opt.Logger.Warn("ids with old timestamps were not saved; after a crash, their retries are stored again", "partition", t.opt.Name.Address(), "err", err)
	}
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
