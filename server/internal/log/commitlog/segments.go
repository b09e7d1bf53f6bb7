package commitlog

import (
	"context"
	"fmt"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/derived"
)

// segmentKeeper rolls and discards the segments of this broker's log, and updates the parts that depend on them.
type segmentKeeper struct {
	*core
	derived  *derivedState
	rules    *streamRules
	cleaning *cleaning
}

// rollAged rolls the active segment if it is old enough. Only the writer may call it. log returns the present log.
func (k *segmentKeeper) rollAged(log func() Log) {
	ctx, cancel := context.WithTimeout(context.Background(), k.cfg.PublishTimeout)
	defer cancel()
	k.writeMu.Lock()
	defer k.writeMu.Unlock()
	err := k.disk.write(func() error {
		if log().Aged() {
			k.derived.beforeRoll()
		}
		return log().RollAged(ctx)
	})
	if err != nil {
		k.cfg.Logger.Warn("aged segment was not ended; will retry", "partition", k.cfg.address, "err", err)
	}
}

// restartLocked empties a log that has this end. It then begins at start. The caller holds writeMu.
func (k *segmentKeeper) restartLocked(ctx context.Context, files ReplicaLog, end, start record.Offset) error {
	if now := files.End(); now != end {
		return fmt.Errorf("the log ends at %d now, and not at %d", now, end)
	}
	k.derived.evicted.Store(derived.Summary{}) // the old summary may describe other records
	err := files.Restart(ctx, start)
	k.derived.reset(files)
	if err != nil {
		return err
	}
	return k.cleaning.fit(files, false)
}

// restartSole works like Replica.Restart for a log without other replicas.
func (k *segmentKeeper) restartSole(ctx context.Context, files ReplicaLog, end, start record.Offset) error {
	k.writeMu.Lock()
	defer k.writeMu.Unlock()
	if k.route.Load().isReplicated() {
		return ErrNotLeader
	}
	epoch := files.Epoch()
	if err := k.restartLocked(ctx, files, end, start); err != nil {
		return err
	}
	k.rules.raiseHighWatermark(files, start)
	k.watchers.wake()
	return files.BeginEpoch(ctx, epoch)
}
