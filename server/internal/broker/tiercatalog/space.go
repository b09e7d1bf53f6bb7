package tiercatalog

import (
	"context"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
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
	if !tg.cluster.IsController() || tg.meter.Failure() != nil {
		return nil
	}
	return tg.starts.ForgetStored(ctx)
}

func (tg *Tiering) deleteLeftovers(ctx context.Context) error {
	return tg.leftovers.Delete(ctx, tg.bucket)
}

// DiskReport describes the tight disk of a broker, in bytes. It travels as JSON.
type DiskReport struct {
	Follower int32 `json:"follower"`
	Free     int64 `json:"free"`
	Size     int64 `json:"size"`
}

// reportTightDisk asks the other brokers for evictions whenever this broker's disk is tight, until ctx ends.
func (tg *Tiering) reportTightDisk(ctx context.Context) {
	for tg.cluster.InCluster() && backoff.Sleep(ctx, tier.DiskReportPause) == nil {
		if tg.bucket.Space() != tier.SpaceAmple {
			free, size := tg.opt.Disk()
			tg.opt.Calls.ReportTightDisk(ctx, DiskReport{tg.cluster.BrokerID(), free, size})
		}
	}
}

// NoteTightDisk passes such a report to the partitions that this broker leads and the sender follows.
func (tg *Tiering) NoteTightDisk(disk DiskReport) {
	for _, t := range tg.topics.Tiered() {
		for id, l := range t.Led() {
			a, isAssigned := t.Assignment(id)
			if isAssigned && slices.Contains(a.Replicas, disk.Follower) {
				l.NoteTightFollower(disk.Free, disk.Size)
			}
		}
	}
}
