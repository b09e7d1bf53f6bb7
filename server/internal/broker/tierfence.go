package broker

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/broker/tiercatalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
)

// takeoverPause is the time between two checks for takeovers by other clusters.
const takeoverPause = 10 * time.Second

// takeoverWatch makes the leaders of this broker read their manifests after a takeover, so that they stop accepting records
// which they could never upload.
type takeoverWatch struct {
	tiering *Tiering
	seen    string // the result of tiercatalog.LastTakeover that all leaders have followed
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
	last, err := tiercatalog.LastTakeover(ctx, w.tiering.bucket)
	if err != nil || last == w.seen {
		return err
	}
	logs := w.ownedLogs() // after the read, because later leaders load their manifests anyway
	var isIncomplete atomic.Bool
	err = tiercatalog.ForEach(ctx, len(logs), func(ctx context.Context, i int) error {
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

func (w *takeoverWatch) ownedLogs() (all []*tier.Log) {
	for _, t := range w.tiering.tieredTopics() {
		for p := range t.open() {
			if l := p.Tiering().Uploaded(); l != nil && !t.IsAttached() {
				all = append(all, l)
			}
		}
	}
	return all
}
