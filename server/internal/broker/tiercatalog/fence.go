package tiercatalog

import (
	"context"
	"sync/atomic"
	"time"
)

// takeoverPause is the time between two checks for takeovers by other clusters.
const takeoverPause = 10 * time.Second

// takeoverWatch makes the leaders of this broker read their manifests after a takeover, so that they stop accepting records
// which they could never upload.
type takeoverWatch struct {
	tiering *Tiering
	seen    string // the result of LastTakeover that all leaders have followed
	due     time.Time
}

func (w *takeoverWatch) round(ctx context.Context) error {
	if time.Now().Before(w.due) {
		return nil
	}
	w.due = time.Now().Add(takeoverPause)
	if len(w.ownedLogs()) == 0 {
		return nil
	}
	last, err := LastTakeover(ctx, w.tiering.bucket)
	if err != nil || last == w.seen {
		return err
	}
	logs := w.ownedLogs() // after the read, because later leaders load their manifests anyway
	var isIncomplete atomic.Bool
	err = ForEach(ctx, len(logs), func(ctx context.Context, i int) error {
		err := logs[i].Reload(ctx)
		if err != nil && logs[i].Conflict() == nil && logs[i].Problem() == nil { // after a problem, the leader retries by itself
			isIncomplete.Store(true)
		}
		return nil
	})
	if !isIncomplete.Load() {
		w.seen = last
	}
	return err
}

func (w *takeoverWatch) ownedLogs() (all []LeaderLog) {
	for _, t := range w.tiering.topics.Tiered() {
		for _, l := range t.Led() {
			if !t.IsAttached() {
				all = append(all, l)
			}
		}
	}
	return all
}
