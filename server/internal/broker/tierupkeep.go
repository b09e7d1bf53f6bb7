package broker

import (
	"context"
	"time"

	"github.com/trunkline-mq/trunkline/internal/backoff"
)

// tierTick limits the pause between two rounds of upkeep.
const tierTick = 2 * time.Second

// tendTiers changes the token at the controller, until ctx ends.
func (b *Broker) tendTiers(ctx context.Context) error {
	tg := b.tiering
	if tg.opt.Store == nil {
		return nil
	}
	select {
	case <-b.ready:
	case <-ctx.Done():
	}
	var due time.Time
	for ctx.Err() == nil {
		if b.peers.isController() && !time.Now().Before(due) && tg.owner.ChangeToken(ctx) == nil {
			due = time.Now().Add(tg.owner.Period())
		}
		_ = backoff.Sleep(ctx, min(tierTick, tg.owner.Period()))
	}
	return nil
}
