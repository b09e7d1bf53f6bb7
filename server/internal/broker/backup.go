package broker

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline-mq/trunkline/internal/request/backup"
	"github.com/trunkline-mq/trunkline/internal/setting"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// BackupTopics describes all topics for a backup. It takes their names from the metadata store, and fails if a topic or
// a partition is offline, so nothing is left out silently. Without cleaned, it refuses logs whose copy by FETCH could
// bring removed records back.
func (b *Broker) BackupTopics(ctx context.Context, cleaned bool) (all backup.Topics, _ error) {
	store, err := b.Metadata(ctx)
	if err != nil {
		return all, err
	}
	contents, err := catalog.Load(ctx, store)
	if err != nil {
		return all, err
	}
	all.Topics = make([]backup.Topic, 0, len(contents.Topics))
	var topics []*Topic
	for _, meta := range contents.Topics {
		switch t := b.lookup([]byte(meta.Name)); {
		case isInternal(meta.Name) || meta.State != catalog.Live:
		case t == nil || t.Meta.ID != meta.ID || t.Meta.Partitions < meta.Partitions:
			return all, errcode.New(errcode.StorageUnavailable, fmt.Sprintf("topic %s is not served by this broker", meta.Name), "try again; the server's log says if it is offline")
		case t.Set.Restoring:
			all.Restoring = append(all.Restoring, meta.Name)
		default:
			topics, all.Topics = append(topics, t), append(all.Topics, b.backupTopic(ctx, t))
		}
	}
	tasks, ctx := errgroup.WithContext(ctx)
	tasks.SetLimit(refreshAtOnce)
	for i, t := range topics {
		for id := range partition.ID(t.Meta.Partitions) {
			tasks.Go(func() (err error) {
				if err = ctx.Err(); err == nil {
					all.Topics[i].Logs[id], err = t.backupLog(ctx, id)
				}
				if err == nil && !cleaned && t.hasHoles(id) {
					err = errcode.New(errcode.NotSupported, fmt.Sprintf("topic %s is compacted or has removed messages, which this client cannot back up", t.Meta.Name),
						"use the program trunkline of the server's version")
				}
				return err
			})
		}
	}
	return all, tasks.Wait()
}

func (b *Broker) backupTopic(ctx context.Context, t *Topic) backup.Topic {
	d := backup.Topic{
		Name: t.Meta.Name, ID: t.Meta.ID, Storage: t.Meta.Store(), Settings: t.Set.Text(), Plan: t.Meta.Plan, Stream: t.Meta.Stream,
		Logs: make([]backup.Log, t.Meta.Partitions), Bridging: t.Meta.Bridging,
		Seal: t.Meta.Seal,
	}
	if b.InCluster() {
		d.Settings["replicas"] = strconv.Itoa(t.Set.Replicas)
	}
	if t.remote != nil {
		d.Sample = b.samplePlacement(ctx, t)
	}
	return d
}

// A sample for a backup has up to sampleKeys recent keys and as many invented ones.
const (
	sampleKeys     = 64
	sampleKeyBytes = 256
)

// samplePlacement returns the answers of a called partitioner for some keys, or nil if it does not answer.
func (b *Broker) samplePlacement(ctx context.Context, t *Topic) (sample []backup.PlacedKey) {
	keys := &partition.Keys{}
	for _, key := range b.recentKeys(ctx, t).All() {
		if keys.Len() < sampleKeys && len(key) <= sampleKeyBytes {
			keys.Append(key)
		}
	}
	for i := range sampleKeys {
		keys.Append(fmt.Appendf(nil, "%d-key", i))
	}
	to := make([]partition.ID, keys.Len())
	if t.partitionsOf(ctx, time.Now().Add(metadataTimeout), keys, to) != nil {
		return nil
	}
	for i, key := range keys.All() {
		sample = append(sample, backup.PlacedKey{Key: key, Partition: to[i]})
	}
	return sample
}

// present returns a partition whose high watermark includes everything that was acknowledged before the call.
func (t *Topic) present(ctx context.Context, id partition.ID) (*commitlog.Partition, *errcode.Error) {
	p, fault := t.Partition(id)
	if fault == nil && p.NeedsRefresh() {
		fault = p.Refresh(ctx)
	}
	if fault == nil {
		fault = p.Down()
	}
	return p, fault
}

func (t *Topic) backupLog(ctx context.Context, id partition.ID) (l backup.Log, _ error) {
	p, fault := t.present(ctx, id)
	if fault != nil {
		return l, fault
	}
	switch a, _ := t.Assignment(int(id)); {
	case !a.IsReplicated(): // a log that is cut after a crash gets a new epoch
		l.Epoch = p.Log().Epoch()
	case t.Set.Sync != setting.SyncBatch: // all replicas may have lost records
		l.Epoch = a.Epoch
	default:
		l.Epoch = a.Unclean
	}
	l.End, l.Cleaned = p.HighWatermark(), t.Set.UsesCompaction || t.Set.IsExact() || p.Removed() != nil
	l.Start = min(p.Log().Stats().LogStart, l.End)
	err := t.addImports(ctx, p, &l)
	return l, err
}
