package broker

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline-mq/trunkline/internal/request/backup"
	"github.com/trunkline-mq/trunkline/internal/request/bridging"
	"github.com/trunkline-mq/trunkline/internal/sequence"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// BridgeState is the name of the feature in refusals below Level7.
const BridgeState = "the state of a bridge"

// These limit the JSON of the flows in the metadata of a topic, which must fit into one node of ZooKeeper. Ordinary users
// cannot take the room of the server's own bridges.
const (
	flowBytesMax     = 256 << 10 // of the administrators, and again of all other users together
	userFlowBytesMax = 64 << 10
)

// StoreFlow stores the state of an import or export with its topic.
func (b *Broker) StoreFlow(ctx context.Context, t *Topic, c bridging.Change) error {
	fault := b.levels.Prepare(Level7, BridgeState)
	if fault != nil {
		return fault
	}
	if c.Export != nil {
		c.Export.Ends = t.knownEnds(ctx)
	}
	return b.AlterTopic(ctx, t.Meta.Name, Alteration{flow: &c})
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

// changedFlows returns the flows of a topic after a change, which may be nil.
func changedFlows(meta *catalog.Topic, c *bridging.Change) ([]bridging.Flow, error) {
	flows := slices.Clone(meta.Bridging.Flows)
	if c == nil {
		return flows, nil
	}
	old, i := meta.Bridging.Find(c.Owner, c.Name)
	if c.TopicID != meta.ID || c.Replaces != old.Producer() {
		return nil, errcode.New(errcode.ProducerFenced, fmt.Sprintf("topic %s or its import was replaced", meta.Name), "BRIDGE STATE shows the present one")
	}
	next := c.Flow
	switch {
	case old.Export != nil && old.Export.Digests == nil && c.Export != nil && c.Export.Digests != nil:
		next.Export = new(*old.Export)
		next.Export.Digests = &bridging.Digests{Ends: c.Export.Ends, Milli: time.Now().UnixMilli()}
	case old.Export != nil:
		return flows, nil
	case next.Import == nil:
	case old.Import != nil && next.Producer() == old.Producer():
		next.Import = new(*old.Import)
		next.Import.Restored = old.Import.Restored && c.Import.Restored
		next.Import.LastLetter = max(old.Import.LastLetter, c.Import.LastLetter)
	default:
		next.Import = new(*c.Import)
		next.Import.Producer = newImportID(flows)
		next.Import.Initial = nil
	}
	if i >= 0 {
		flows[i] = next
	} else {
		flows = append(flows, next)
	}
	continuesImport := old.Import != nil && next.Import != nil && placementBytes(next.Import.Placement) <= placementBytes(old.Import.Placement)
	if !continuesImport && exceedsRoom(flows, c.Owner) {
		return nil, errcode.New(errcode.LimitExceeded, fmt.Sprintf("topic %s has the state of too many imports and exports", meta.Name), "use another topic")
	}
	return flows, nil
}

// placementBytes returns a size that grows only with the texts of a placement.
func placementBytes(p bridging.Placement) int {
	p.Partitions = 0
	text, _ := json.Marshal(p) // texts and numbers: this cannot fail
	return len(text)
}

// newImportID returns a producer id that none of the flows has.
func newImportID(flows []bridging.Flow) int64 {
	for {
		id := sequence.NewImportID(rand.Uint64())
		if !slices.ContainsFunc(flows, func(f bridging.Flow) bool { return f.Producer() == id }) {
			return id
		}
	}
}

// exceedsRoom reports whether flows exceed a limit that applies to an owner.
func exceedsRoom(flows []bridging.Flow, owner string) bool {
	var ownBytes, userBytes int
	for _, f := range flows {
		text, _ := json.Marshal(f) // texts and numbers: this cannot fail
		if f.Owner == owner {
			ownBytes += len(text)
		}
		if f.Owner != "" {
			userBytes += len(text)
		}
	}
	if owner == "" {
		return ownBytes > flowBytesMax
	}
	return ownBytes > userFlowBytesMax || userBytes > flowBytesMax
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

// restoredBridging returns the state for bridges that a restored topic begins with.
func restoredBridging(from *backup.Topic) bridging.Topic {
	state := bridging.Topic{Clusters: from.Bridging.Clusters}
	for _, f := range from.Bridging.Flows {
		if f.Export != nil { // the topic has a new id, and so has each message
			f.Export = &bridging.Export{Ends: f.Export.Ends}
		}
		if f.Import != nil {
			positions := make([]sequence.Position, len(from.Logs))
			for id, l := range from.Logs {
				positions[id] = l.Imports[f.Import.Producer]
			}
			f = restartedImport(f, positions, slices.Concat(from.Bridging.Flows, state.Flows))
		}
		state.Flows = append(state.Flows, f)
	}
	return state
}

// restartedImport returns an import that fetches the messages after these positions. Its producer id differs from those of
// the other flows, which fences earlier sessions.
func restartedImport(f bridging.Flow, positions []sequence.Position, others []bridging.Flow) bridging.Flow {
	f.Import = new(*f.Import)
	f.Import.Restored = true
	f.Import.Initial = positions
	f.Import.Producer = newImportID(others)
	return f
}
