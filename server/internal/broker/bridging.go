package broker

import (
	"context"
	"math"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/admin/request/bridging"
	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker/bridgeflow"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// StoreFlow stores the state of an import or export with its topic.
func (b *Broker) StoreFlow(ctx context.Context, t *Topic, c bridging.Change) error {
	if c.Export != nil {
		c.Export.Ends = t.knownEnds(ctx)
	}
	flows := func(m *catalog.Topic) ([]bridging.Flow, error) { return bridgeflow.Changed(m, &c) }
	return b.AlterTopic(ctx, t.Meta.Name, Alteration{flows: flows})
}

// knownEnds returns the end of each partition, or the highest offset for one that is offline.
func (t *Topic) knownEnds(ctx context.Context) []record.Offset {
	ends := slices.Repeat([]record.Offset{math.MaxInt64}, int(t.Meta.Partitions))
	for id := range ends {
		p, fault := t.present(ctx, partition.ID(id))
		if fault == nil {
			ends[id] = p.HighWatermark()
		}
	}
	return ends
}

// ImportPositions returns the committed positions of an import, by partition.
func (t *Topic) ImportPositions(ctx context.Context, producer int64) ([]sequence.Position, error) {
	positions := make([]sequence.Position, t.Meta.Partitions)
	var tasks errgroup.Group
	tasks.SetLimit(refreshAtOnce)
	for id := range positions {
		tasks.Go(func() error {
			p, fault := t.Partition(partition.ID(id))
			if fault != nil {
				return fault
			}
			reply, fault := p.Ask(ctx, commitlog.Question{Action: commitlog.AskPositions})
			if fault != nil {
				return fault
			}
			position, ok := reply.Positions[producer]
			if !ok {
				return errcode.New(errcode.StorageUnavailable, "the leader of "+p.Address()+" does not have the import yet", "try again")
			}
			positions[id] = position
			return nil
		})
	}
	return positions, tasks.Wait()
}

// addImports adds the positions of imports to a log of a backup, and moves its end to where they apply.
func (t *Topic) addImports(ctx context.Context, p *commitlog.Partition, l *backup.Log) error {
	if t.Meta.Bridging.Imports() == nil {
		return nil
	}
	reply, fault := p.Ask(ctx, commitlog.Question{Action: commitlog.AskPositions})
	if fault != nil {
		return fault
	}
	l.End = reply.Offset
	l.Imports = reply.Positions
	return nil
}

// StoreSources changes the positions of a stream's sources. It leaves out the changes whose flows were replaced.
func (b *Broker) StoreSources(ctx context.Context, t *Topic, changes []bridging.Change) error {
	flows := func(m *catalog.Topic) ([]bridging.Flow, error) { return bridgeflow.ChangedSources(m, changes), nil }
	return b.alter(ctx, b.topics.lookupSame(t), t.Meta.Name, Alteration{flows: flows, isIndependent: true})
}

// WriteLimits returns the bytes and the records that one batch of a topic may have.
func (b *Broker) WriteLimits(ctx context.Context, t *Topic) (bytes, records int64, _ error) {
	return b.Restores().writeLimits(ctx, t)
}
