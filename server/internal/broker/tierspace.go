package broker

import (
	"context"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/backoff"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
)

// tendStarts reads the starts that a full bucket has refused. The controller removes them once it accepts writes again.
func (tg *Tiering) tendStarts(ctx context.Context) error {
	if tg.owner.ID() == "" {
		return nil
	}
	if err := tg.starts.Load(ctx); err != nil {
		return err
	}
	if !tg.peers.isController() || tg.meter.Failure() != nil {
		return nil
	}
	return tg.starts.ForgetStored(ctx)
}

func (tg *Tiering) deleteLeftovers(ctx context.Context) error {
	return tg.leftovers.Delete(ctx, tg.bucket)
}

type diskArgs struct {
	Follower int32 `json:"follower"`
	Free     int64 `json:"free"`
	Size     int64 `json:"size"`
}

// reportTightDisk asks the other brokers for evictions whenever this broker's disk is tight, until ctx ends.
func (tg *Tiering) reportTightDisk(ctx context.Context, measure func() (free, size int64)) {
	for tg.peers.inCluster() && backoff.Sleep(ctx, tier.DiskReportPause) == nil {
		if tg.bucket.Space() != tier.SpaceAmple {
			free, size := measure()
			askOthers(ctx, tg.peers, callTightDisk, diskArgs{tg.peers.id(), free, size})
		}
	}
}

// noteTightDisk passes such a report to the partitions that this broker leads and the sender follows.
func (tg *Tiering) noteTightDisk(disk diskArgs) {
	for _, t := range tg.tieredTopics() {
		for p := range t.open() {
			a, isAssigned := t.Assignment(int(p.Name.ID))
			if l := p.Tiering().Uploaded(); l != nil && isAssigned && slices.Contains(a.Replicas, disk.Follower) {
				l.NoteTightFollower(disk.Free, disk.Size)
			}
		}
	}
}
